// Generates SQL92 conditions and records the results of RocketMQ's own filter. With rocketmq-filter 5.5.0 and Guava from Maven
// Central on the class path:
//
//   java -cp 'lib/*' Record.java 1 4000 > rocketmq-filter-5.5.0.txt        (seed, number of conditions)
//
// Each line has two fields with a tab between them. The messages come first:
//
//   message   name=value|name=value|...
//   RESULT    condition, with \n for a line feed
//
// RESULT is "-" when the condition is rejected. Otherwise it is hexadecimal, with a bit for each message that matches; the last message
// has the lowest bit. An exception during the evaluation is no match, as in the broker's ExpressionMessageFilter.

import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.rocketmq.filter.expression.EvaluationContext;
import org.apache.rocketmq.filter.expression.Expression;
import org.apache.rocketmq.filter.parser.SelectorParser;

public class Record {
    static final String[] NAMES = {"n", "m", "id", "x", "s", "f", "_$1"};
    /** The values of each name; "?" is a missing property. */
    static final String[][] VALUES = {
        {"0", "1", "5", "7", "-5", "+5", "05", "10", "2147483647", "2147483648", "-2147483648", "5.0", " 5", "\uff15", "?"},
        {"0", "1", "5", "7", "-1", "10", "-0", "abc", "?"},
        {"1790000000000000001", "1790000000000000002", "1790000000000000003", "9223372036854775807", "9223372036854775808",
            "-9223372036854775808", "2147483648", "5", "?"},
        {"0.5", ".5", "5.", "3.50", "-3.5", "1e1", "1E-1", "3.5d", "5f", " 3.5 ", "NaN", "-NaN", "Infinity", "-Infinity", "inf",
            "-0.0", "0", "0x1.4p2", "0x5", "1e999", "1_0", "--5", "?"},
        {"abc", "ab", "bc", "ABC", "it's", "a b", "\u4e2d\u6587", "5", "true", "?"},
        {"true", "TRUE", "false", "yes", "1", "?"},
        {"abc", "5", "?", "?"}};
    static final String[] NUMBERS = {"0", "1", "5", "5", "7", "10", "5L", "-5", "-1", "+5", "2147483647", "2147483648", "-2147483648",
        "1790000000000000002", "1790000000000000001l", "9223372036854775807", "-9223372036854775807", "0.5", ".5", "5.", "3.5", "-3.5",
        "5.0", "1e1", "1E-1", "05.0", "1.79e18"};
    static final String[] TEXTS = {"'abc'", "'ab'", "'bc'", "'b'", "'ABC'", "'it''s'", "''''", "''", "'a b'", "'\u4e2d'", "'5'", "'true'"};
    static final String[] STRAY = {"(", ")", ",", "'", "\"a\"", "!=", "==", "=", "<", "+", "-", "*", "/", "%", ".", "&&", ";", "NOT", "AND",
        "OR", "IS", "IN", "NULL", "BETWEEN", "LIKE 'a%'", "NOT LIKE 'a%'", "a.b", "n-m", "N", "now()", "\u4e2d", "0.0", "0e0", "1e999",
        "1e-999", "007", "0L", "0x5", "5d", "1e", "1.5f", "9223372036854775808", "-9223372036854775808", "'a''", "/* c */", "/***/",
        "/*/", "/* c", "-- c\n", "-- c", "\n", "\f", "\u00a0"};

    static Random random;

    public static void main(String[] arguments) {
        PrintStream out = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        random = new Random(Long.parseLong(arguments[0]));
        List<Map<String, Object>> messages = messages();
        for (Map<String, Object> message : messages) {
            StringJoiner line = new StringJoiner("|", "message\t", "");
            message.forEach((name, value) -> line.add(name + "=" + value));
            out.println(line);
        }
        Set<String> conditions = new LinkedHashSet<>();
        while (conditions.size() < Integer.parseInt(arguments[1])) {
            String condition = condition(random.nextInt(3));
            conditions.add(random.nextInt(4) == 0 ? mutated(condition) : condition);
        }
        for (String condition : conditions) {
            out.println(result(condition, messages) + "\t" + condition.replace("\n", "\\n"));
        }
        out.flush();
    }

    /** Every value occurs. */
    static List<Map<String, Object>> messages() {
        List<Map<String, Object>> messages = new ArrayList<>();
        for (int number = 0; number < 28; number++) {
            Map<String, Object> message = new LinkedHashMap<>();
            for (int name = 0; name < NAMES.length; name++) {
                String value = number < VALUES[name].length ? VALUES[name][number] : pick(VALUES[name]);
                if (!value.equals("?")) message.put(NAMES[name], value);
            }
            messages.add(message);
        }
        return messages;
    }

    static String result(String condition, List<Map<String, Object>> messages) {
        Expression expression;
        try {
            expression = SelectorParser.parse(condition);
        } catch (Exception refused) {
            return "-";
        }
        long bits = 0;
        for (Map<String, Object> message : messages) {
            bits = bits << 1 | (matches(expression, message) ? 1 : 0);
        }
        return Long.toHexString(bits);
    }

    static boolean matches(Expression expression, Map<String, Object> message) {
        try {
            return Boolean.TRUE.equals(expression.evaluate(new EvaluationContext() {
                public Object get(String name) { return message.get(name); }
                public Map<String, Object> keyValues() { return message; }
            }));
        } catch (Exception failed) {
            return false;
        }
    }

    static String condition(int depth) {
        if (depth == 0) return predicate();
        String left = condition(depth - 1);
        return switch (random.nextInt(12)) {
            case 0, 1, 2 -> left + pick(" AND ", " and ") + predicate();
            case 3, 4, 5 -> left + pick(" OR ", " Or ") + predicate();
            case 6 -> predicate() + pick(" AND (", " OR (") + left + ")";
            case 7, 8 -> "NOT (" + left + ")";
            case 9 -> pick("NOT ", "+", "-") + left;
            case 10 -> "(" + left + ")" + pick(" IS NULL", " IS NOT NULL", " = FALSE", " <> f", " = 1", " CONTAINS ''", " CONTAINS 'a'");
            default -> operand() + pick(" = (", " <> (", " > -(") + left + ")";
        };
    }

    static String predicate() {
        String not = pick(" ", " ", " NOT "), numeric = pick("n", "m", "id", "x"), comparison = pick("=", " <> ", "<", " <= ", " > ", ">=");
        return switch (random.nextInt(14)) {
            case 0, 1, 2 -> numeric + comparison + pick(NUMBERS);
            case 3 -> pick(NUMBERS) + comparison + numeric;
            case 4 -> pick(NAMES) + comparison + pick(NAMES);
            case 5 -> pick(NAMES) + pick(" = ", "<>") + pick(TEXTS);
            case 6 -> pick("f", "s") + pick(" = ", "<>") + pick("TRUE", "false");
            case 7 -> pick(NAMES) + pick(" IS NULL", " is not null");
            case 8 -> numeric + not + "BETWEEN " + pick(pick(NUMBERS), "0", "1", "m") + " AND " + pick(pick(NUMBERS), "7", "n");
            case 9 -> pick(NAMES) + not + "IN (" + pick(TEXTS) + pick("", ",'5'", ", " + pick(TEXTS)) + ")";
            case 10 -> pick("s", "s", "_$1") + not + pick("CONTAINS ", "STARTSWITH ", "endswith") + pick(TEXTS);
            case 11 -> operand() + not + pick("IN ('5')", "CONTAINS 'b'", "BETWEEN " + operand() + " AND " + operand());
            case 12 -> operand() + comparison + operand();
            default -> pick(pick(NAMES), "TRUE", "FALSE", "NULL", operand());
        };
    }

    static String operand() {
        String leaf = pick(pick(NAMES), pick(NAMES), pick(NUMBERS), pick(TEXTS), pick("TRUE", "FALSE", "NULL"));
        return pick(leaf, leaf, leaf, "(" + leaf + ")", "- " + leaf, "+" + leaf);
    }

    /** Inserts a stray token, or deletes a character. */
    static String mutated(String condition) {
        int at = random.nextInt(condition.length());
        int blank = condition.indexOf(' ', at) < 0 ? condition.length() : condition.indexOf(' ', at);
        return switch (random.nextInt(5)) {
            case 0 -> condition.substring(0, at) + condition.substring(at + 1);
            case 1 -> condition.substring(0, at) + pick(STRAY) + condition.substring(at);
            case 2 -> condition + pick(" AND n = ", " OR x > ", " OR s ") + pick(STRAY);
            default -> condition.substring(0, blank) + " " + pick(STRAY) + condition.substring(blank);
        };
    }

    static String pick(String... choices) {
        return choices[random.nextInt(choices.length)];
    }
}
