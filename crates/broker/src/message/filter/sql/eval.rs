//! Evaluates a condition. It is a list of steps in postfix order, so its length and depth cost no call stack.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashSet;

use super::number::{Number, double};

/// A step takes its operands from the stack and pushes its result.
#[derive(Debug)]
pub(super) enum Step {
    Null,
    Boolean(bool),
    Number(Number),
    Text(String),
    Property(String),
    /// A property that stands alone as a condition. It is text, and so never true.
    AsCondition,
    Negate,
    Not,
    And,
    Or,
    Equal,
    /// `<`, `<=`, `>` or `>=`, as a test of how the left operand compares with the right one.
    Order(fn(Ordering) -> bool),
    Between,
    NotBetween,
    In(HashSet<String>),
    /// `CONTAINS`, `STARTSWITH`, `ENDSWITH` or a negation of one, as a test of the operand and this text.
    Match(fn(&str, &str) -> bool, String),
}

#[derive(Debug, Clone, PartialEq)]
enum Value<'a> {
    /// A missing property, or the unknown of three-valued logic.
    Null,
    Boolean(bool),
    Number(Number),
    Text(Cow<'a, str>),
    /// RocketMQ throws an exception here. The message does not match, unless RocketMQ would not have evaluated this operand.
    Failed,
}

/// Whether the condition is true.
pub(super) fn is_true<'a>(steps: &'a [Step], property: &dyn Fn(&str) -> Option<Cow<'a, str>>) -> bool {
    let mut stack = Vec::new();
    for step in steps {
        let mut pop = || stack.pop().expect("the parser puts operands before their step");
        let value = match step {
            Step::Null => Value::Null,
            Step::Boolean(boolean) => Value::Boolean(*boolean),
            Step::Number(number) => Value::Number(*number),
            Step::Text(text) => Value::Text(text.into()),
            Step::Property(name) => property(name).map_or(Value::Null, Value::Text),
            Step::AsCondition | Step::Negate | Step::Not | Step::In(_) | Step::Match(..) => unary(step, pop()),
            Step::And | Step::Or | Step::Equal | Step::Order(_) => {
                let right = pop();
                let left = pop();
                match step {
                    Step::Equal => equal(&left, &right),
                    Step::Order(holds) => order(&left, *holds, &right),
                    _ => logic(matches!(step, Step::Or), left, right),
                }
            }
            Step::Between => {
                let high = pop();
                let low = pop();
                let value = pop();
                logic(false, order(&value, Ordering::is_ge, &low), order(&value, Ordering::is_le, &high))
            }
            Step::NotBetween => {
                let high = pop();
                let low = pop();
                let value = pop();
                logic(true, order(&value, Ordering::is_lt, &low), order(&value, Ordering::is_gt, &high))
            }
        };
        stack.push(value);
    }
    stack == [Value::Boolean(true)]
}

fn unary(step: &Step, operand: Value<'_>) -> Value<'static> {
    match (step, operand) {
        (Step::Match(_, part), _) if part.is_empty() => Value::Boolean(false),
        (_, Value::Failed) => Value::Failed,
        (Step::Match(holds, part), Value::Text(text)) => Value::Boolean(holds(&text, part)),
        (Step::Match(..), _) | (Step::AsCondition, Value::Text(_)) => Value::Boolean(false),
        (Step::In(texts), Value::Text(text)) => Value::Boolean(texts.contains(&*text)),
        (Step::Negate, Value::Number(number)) => Value::Number(number.negated()),
        (Step::Not, Value::Boolean(boolean)) => Value::Boolean(!boolean),
        _ => Value::Null,
    }
}

/// OR where true decides the result, AND where false does.
fn logic(decisive: bool, left: Value<'_>, right: Value<'_>) -> Value<'static> {
    let is_unknown = left == Value::Null || right == Value::Null;
    for operand in [left, right] {
        match operand {
            Value::Failed => return Value::Failed,
            Value::Boolean(boolean) if boolean == decisive => return Value::Boolean(decisive),
            _ => {}
        }
    }
    if is_unknown { Value::Null } else { Value::Boolean(!decisive) }
}

fn equal(left: &Value<'_>, right: &Value<'_>) -> Value<'static> {
    let is_equal = match (left, right) {
        (Value::Failed, _) | (_, Value::Failed) | (Value::Boolean(_), Value::Text(_)) => None,
        (Value::Null, Value::Null) => Some(true),
        (Value::Null, _) => return Value::Null,
        (Value::Text(text), Value::Boolean(boolean)) => Some(text.eq_ignore_ascii_case("true") == *boolean),
        (Value::Number(_), Value::Number(_) | Value::Text(_)) | (Value::Text(_), Value::Number(_)) => {
            compare_numbers(left, right).map(Ordering::is_eq)
        }
        _ => Some(left == right),
    };
    is_equal.map_or(Value::Failed, Value::Boolean)
}

fn order(left: &Value<'_>, holds: fn(Ordering) -> bool, right: &Value<'_>) -> Value<'static> {
    match (left, right) {
        (Value::Failed, _) => Value::Failed,
        (Value::Null, _) | (_, Value::Null) => Value::Null,
        _ => compare_numbers(left, right).map(holds).map_or(Value::Failed, Value::Boolean),
    }
}

/// Text is read as the type of the other operand, two texts as doubles. `None` when that fails.
fn compare_numbers(left: &Value<'_>, right: &Value<'_>) -> Option<Ordering> {
    let (left, right) = match (left, right) {
        (Value::Number(left), Value::Number(right)) => (*left, *right),
        (Value::Number(left), Value::Text(right)) => (*left, left.read_alike(right)?),
        (Value::Text(left), Value::Number(right)) => (right.read_alike(left)?, *right),
        (Value::Text(left), Value::Text(right)) => (Number::Double(double(left)?), Number::Double(double(right)?)),
        _ => return None,
    };
    Some(left.compare(right))
}
