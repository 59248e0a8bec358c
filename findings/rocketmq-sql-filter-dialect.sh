#!/usr/bin/env bash
# rocketmq-filter 5.5.0: the "SQL92" filter departs from SQL for ordinary conditions.
# - The literal's type decides how a property is read. "price > 3" does not match price=3.50, and "id > 5" does not match
#   id=2147483648: the evaluation throws, and the broker counts that as no match.
# - The literal 0.0 is rejected, because the parser compares it with Double.MIN_VALUE, which is positive.
# - Text after a complete condition is ignored. "color LIKE 'r%'" is accepted and read as "color", which matches nothing.
# The output seen is $expected below. Needs Java 17 and Maven.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
for artifact in org.apache.rocketmq:rocketmq-filter:5.5.0 com.google.guava:guava:32.0.1-jre com.google.guava:failureaccess:1.0.1; do
  mvn -q -B dependency:copy -Dartifact="$artifact" -DoutputDirectory=lib >/dev/null
done
cat >Show.java <<'JAVA'
import java.util.Map;
import org.apache.rocketmq.filter.expression.*;
import org.apache.rocketmq.filter.parser.SelectorParser;

public class Show {
    public static void main(String[] conditions) {
        Map<String, Object> properties = Map.of("price", "3.50", "id", "2147483648", "color", "red");
        EvaluationContext message = new EvaluationContext() {
            public Object get(String name) { return properties.get(name); }
            public Map<String, Object> keyValues() { return properties; }
        };
        for (String condition : conditions) {
            Object result;
            try {
                result = SelectorParser.parse(condition).evaluate(message);
            } catch (MQFilterException refused) {
                result = "refused";
            } catch (Exception failed) {
                result = failed.getCause().getClass().getSimpleName();
            }
            System.out.println(condition + " => " + result);
        }
    }
}
JAVA
expected="price > 3 => NumberFormatException
price > 3.0 => true
id > 5 => NumberFormatException
price > 0.0 => refused
color LIKE 'r%' => false
color = 'red' ADN price > 9.0 => true"
mapfile -t conditions < <(sed 's/ => .*//' <<<"$expected")
seen=$(java -cp 'lib/*' Show.java "${conditions[@]}")
echo "$seen"
[ "$seen" = "$expected" ]
