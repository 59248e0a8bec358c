#!/usr/bin/env bash
# RE2/J 1.8, which Kafka 4.4 uses for patterns: a brace that starts no count is a literal, but it cannot be repeated. The parser
# remembers it as a repetition, and rejects "a{?" as a nested one. Go's regexp, of which RE2/J is a port, accepts it, and so does Duolog.
# The output seen is $expected below. Needs Java 17, Maven and Go.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
mvn -q -B dependency:copy -Dartifact=com.google.re2j:re2j:1.8 -DoutputDirectory=lib >/dev/null
cat >Show.java <<'JAVA'
import com.google.re2j.*;

public class Show {
    public static void main(String[] patterns) {
        for (String pattern : patterns) {
            try {
                System.out.println("RE2/J " + pattern + " => " + Pattern.matches(pattern, "a{"));
            } catch (PatternSyntaxException rejected) {
                System.out.println("RE2/J " + pattern + " => " + rejected.getDescription());
            }
        }
    }
}
JAVA
cat >show.go <<'GO'
package main

import (
	"fmt"
	"regexp"
)

func main() { fmt.Println("Go a{? =>", regexp.MustCompile("^a{?$").MatchString("a{")) }
GO
expected='RE2/J a{ => true
RE2/J a{? => invalid nested repetition operator
Go a{? => true'
{ java -cp 'lib/*' Show.java 'a{' 'a{?'; go run show.go; } | tee seen
[ "$(cat seen)" = "$expected" ]
