//! Turns a condition into steps, and checks the types of its operands.

use std::cmp::Ordering;
use std::collections::HashSet;

use super::eval::Step;
use super::lexer::{self, Token};
use super::number::Number;

/// Maximum nesting of parentheses and prefix operators; the parser recurses for each. Consecutive opening parentheses
/// count once.
pub(super) const DEPTH_MAX: usize = 256;
/// Maximum operands and operators. An `IN` list counts as one.
pub(super) const STEPS_MAX: usize = 65_536;

/// The static type of an operand.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Operand {
    Condition,
    Property,
    Negation,
    Null,
    Boolean,
    Number(Number),
    Text,
}

type Parsed<T = Operand> = Result<T, String>;

/// The steps of the condition at the start of `text`.
pub(super) fn parse(text: &str) -> Parsed<Vec<Step>> {
    let (token, rest) = lexer::next(text)?;
    let mut parser = Parser { token, rest, depth: 0, closed: None, steps: Vec::new() };
    let operand = parser.junction("OR")?;
    parser.require_condition(operand)?;
    Ok(parser.steps)
}

struct Parser<'a> {
    /// The next token.
    token: Token<'a>,
    rest: &'a str,
    depth: usize,
    /// An operand in parentheses that is parsed already, and with which the enclosing parentheses begin.
    closed: Option<Operand>,
    steps: Vec<Step>,
}

// The rules that call each other are kept small: their stack frames are paid for each level of nesting.
impl Parser<'_> {
    /// Operands with `OR`, or with `AND`, between them.
    fn junction(&mut self, keyword: &'static str) -> Parsed {
        let mut is_first = true;
        loop {
            let operand = if keyword == "OR" { self.junction("AND") } else { self.equality() }?;
            if is_first && self.token != Token::Symbol(keyword) {
                return Ok(operand);
            }
            if !self.join(keyword, operand, is_first)? {
                return Ok(Operand::Condition);
            }
            is_first = false;
        }
    }

    /// Whether another operand follows.
    fn join(&mut self, keyword: &'static str, operand: Operand, is_first: bool) -> Parsed<bool> {
        self.require_condition(operand)?;
        if !is_first {
            self.push(if keyword == "OR" { Step::Or } else { Step::And })?;
        }
        self.accept(keyword)
    }

    fn equality(&mut self) -> Parsed {
        let mut left = self.comparison()?;
        while let Token::Symbol(symbol @ ("=" | "<>" | "IS")) = self.token {
            self.equality_with(left, symbol)?;
            left = Operand::Condition;
        }
        Ok(left)
    }

    fn equality_with(&mut self, left: Operand, symbol: &str) -> Parsed<()> {
        self.advance()?;
        if symbol == "IS" {
            return self.is_null();
        }
        let right = self.comparison()?;
        check_equality(left, right)?;
        self.push_negated(Step::Equal, symbol == "<>")
    }

    fn is_null(&mut self) -> Parsed<()> {
        let is_not = self.accept("NOT")?;
        self.expect("NULL")?;
        self.push(Step::Null)?;
        self.push_negated(Step::Equal, is_not)
    }

    fn comparison(&mut self) -> Parsed {
        let mut left = self.unary()?;
        while self.comparison_with(left)? {
            left = Operand::Condition;
        }
        Ok(left)
    }

    /// Whether an operator of a comparison came next.
    fn comparison_with(&mut self, left: Operand) -> Parsed<bool> {
        let is_not = self.accept("NOT")?;
        let parsed = match self.token {
            Token::Symbol("BETWEEN") => self.between(left, is_not),
            Token::Symbol("IN") => self.list(left, is_not),
            Token::Symbol(symbol @ ("CONTAINS" | "STARTSWITH" | "ENDSWITH")) => self.matching(symbol, is_not),
            _ if is_not => Err(self.expected("BETWEEN, IN, CONTAINS, STARTSWITH or ENDSWITH")),
            Token::Symbol("<") => self.order(left, Ordering::is_lt),
            Token::Symbol("<=") => self.order(left, Ordering::is_le),
            Token::Symbol(">") => self.order(left, Ordering::is_gt),
            Token::Symbol(">=") => self.order(left, Ordering::is_ge),
            _ => return Ok(false),
        };
        parsed.map(|()| true)
    }

    fn order(&mut self, left: Operand, holds: fn(Ordering) -> bool) -> Parsed<()> {
        self.advance()?;
        check_order(&[left, self.unary()?])?;
        self.push(Step::Order(holds))
    }

    fn between(&mut self, left: Operand, is_not: bool) -> Parsed<()> {
        self.advance()?;
        let low = self.unary()?;
        self.expect("AND")?;
        let high = self.unary()?;
        check_order(&[left, low, high])?;
        match (low, high) {
            _ if is_not => self.push(Step::NotBetween),
            (Operand::Number(low), Operand::Number(high)) if low.compare(high).is_gt() => {
                Err("the first bound of BETWEEN is above the second: swap them".to_owned())
            }
            _ => self.push(Step::Between),
        }
    }

    fn list(&mut self, left: Operand, is_not: bool) -> Parsed<()> {
        if left != Operand::Property {
            return Err("expected a property name before IN".to_owned());
        }
        self.advance()?;
        self.expect("(")?;
        let mut texts = HashSet::from([self.text()?]);
        while self.accept(",")? {
            texts.insert(self.text()?);
        }
        self.expect(")")?;
        self.push_negated(Step::In(texts), is_not)
    }

    /// The negations are tests of their own: they, too, are false for a missing property.
    fn matching(&mut self, keyword: &str, is_not: bool) -> Parsed<()> {
        self.advance()?;
        let holds: fn(&str, &str) -> bool = match (keyword, is_not) {
            ("CONTAINS", false) => |text, part| text.contains(part),
            ("CONTAINS", true) => |text, part| !text.contains(part),
            ("STARTSWITH", false) => |text, part| text.starts_with(part),
            ("STARTSWITH", true) => |text, part| !text.starts_with(part),
            (_, false) => |text, part| text.ends_with(part),
            (_, true) => |text, part| !text.ends_with(part),
        };
        let part = self.text()?;
        self.push(Step::Match(holds, part))
    }

    fn unary(&mut self) -> Parsed {
        if let Some(operand) = self.closed.take() {
            return Ok(operand);
        }
        let Token::Symbol(prefix @ ("(" | "+" | "-" | "NOT")) = self.token else { return self.leaf() };
        self.enter()?;
        let inner = if prefix == "(" { self.parenthesized() } else { self.unary() }?;
        self.leave(prefix, inner)
    }

    /// Parses the text after an opening parenthesis. Generated conditions like `(((a) OR b) OR c)` can have any length,
    /// so this loops instead of recursing.
    fn parenthesized(&mut self) -> Parsed {
        let mut open = 0_usize;
        while self.accept("(")? {
            open += 1;
        }
        loop {
            let inner = self.junction("OR")?;
            self.expect(")")?;
            if open == 0 {
                return Ok(inner);
            }
            (open, self.closed) = (open - 1, Some(inner));
        }
    }

    fn enter(&mut self) -> Parsed<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("a condition may be nested at most {DEPTH_MAX} times"));
        }
        self.advance()
    }

    fn leave(&mut self, prefix: &str, inner: Operand) -> Parsed {
        self.depth -= 1;
        match prefix {
            "-" => self.push(Step::Negate).map(|()| Operand::Negation),
            "NOT" => self.require_condition(inner).and_then(|()| self.push(Step::Not)).map(|()| Operand::Condition),
            _ => Ok(inner),
        }
    }

    fn leaf(&mut self) -> Parsed {
        let number = |number| (Step::Number(number), Operand::Number(number));
        let (step, operand) = match self.token {
            Token::Name(name) => (Step::Property(name.to_owned()), Operand::Property),
            Token::Text(text) => (Step::Text(unquoted(text)), Operand::Text),
            Token::Integer(digits) => number(integer(digits)?),
            Token::Float(digits) => number(float(digits)?),
            Token::Symbol(truth @ ("TRUE" | "FALSE")) => (Step::Boolean(truth == "TRUE"), Operand::Boolean),
            Token::Symbol("NULL") => (Step::Null, Operand::Null),
            Token::Symbol(_) | Token::End => return Err(self.expected("a name, a number or text in quotes")),
        };
        self.advance()?;
        self.push(step).map(|()| operand)
    }

    fn text(&mut self) -> Parsed<String> {
        let Token::Text(text) = self.token else { return Err(self.expected("text in quotes")) };
        self.advance().map(|()| unquoted(text))
    }

    /// The operand that was parsed last is used as a condition.
    fn require_condition(&mut self, operand: Operand) -> Parsed<()> {
        match operand {
            Operand::Condition | Operand::Boolean | Operand::Null => Ok(()),
            Operand::Property => self.push(Step::AsCondition),
            Operand::Negation | Operand::Number(_) | Operand::Text => {
                Err("expected a condition, found a number or a text alone".to_owned())
            }
        }
    }

    fn advance(&mut self) -> Parsed<()> {
        (self.token, self.rest) = lexer::next(self.rest)?;
        Ok(())
    }

    fn accept(&mut self, symbol: &'static str) -> Parsed<bool> {
        if self.token == Token::Symbol(symbol) { self.advance().map(|()| true) } else { Ok(false) }
    }

    fn expect(&mut self, symbol: &'static str) -> Parsed<()> {
        if self.accept(symbol)? { Ok(()) } else { Err(self.expected(symbol)) }
    }

    fn expected(&self, what: &str) -> String {
        format!("expected {what}, found {}", self.token)
    }

    fn push(&mut self, step: Step) -> Parsed<()> {
        if self.steps.len() >= STEPS_MAX {
            return Err(format!("a condition may have at most {STEPS_MAX} operands and operators: use IN for lists"));
        }
        self.steps.push(step);
        Ok(())
    }

    fn push_negated(&mut self, step: Step, is_not: bool) -> Parsed<()> {
        self.push(step)?;
        if is_not { self.push(Step::Not) } else { Ok(()) }
    }
}

fn check_equality(left: Operand, right: Operand) -> Parsed<()> {
    match (left, right) {
        (Operand::Null, _) | (_, Operand::Null) => Err("NULL cannot be compared: write IS NULL".to_owned()),
        (Operand::Boolean, Operand::Number(_) | Operand::Text) => {
            Err("TRUE and FALSE cannot be compared with a number or a text".to_owned())
        }
        _ => Ok(()),
    }
}

fn check_order(operands: &[Operand]) -> Parsed<()> {
    let is_ordered = |operand: &Operand| matches!(operand, Operand::Property | Operand::Negation | Operand::Number(_));
    if operands.iter().all(is_ordered) {
        return Ok(());
    }
    Err("<, <=, >, >= and BETWEEN compare only numbers and properties".to_owned())
}

fn unquoted(text: &str) -> String {
    text.replace("''", "'")
}

fn integer(digits: &str) -> Parsed<Number> {
    let value: i64 = digits.parse().map_err(|_| format!("{digits:.64} does not fit 64 bits"))?;
    Ok(if i32::try_from(value).is_ok() { Number::Int(value) } else { Number::Long(value) })
}

fn float(digits: &str) -> Parsed<Number> {
    let value = digits.parse().ok().filter(|value: &f64| value.is_finite() && *value > 0.0);
    let rejected =
        || format!("{digits:.64} is out of range: a number with a decimal point or an exponent is finite and not zero");
    value.map(Number::Double).ok_or_else(rejected)
}
