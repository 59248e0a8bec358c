# Compares a part's results with expected-failures.txt. Sourced by run.sh.

# expected_patterns PART: prints the patterns of the tests that are expected to fail on $target.
expected_patterns() {
  local broker pattern _reason
  while read -r broker pattern _reason; do
    [[ $broker != "$target" || $pattern != "$1"/* ]] || echo "${pattern#*/}"
  done < "$conformance/expected-failures.txt"
}

# check_results PART [TEST]: prints the unexpected results and a summary. Fails if any result is unexpected.
check_results() {
  local verdict name pattern patterns is_expected passed=0 expected=0 skipped=0 problems=()
  local -A is_used=()
  mapfile -t patterns < <(expected_patterns "$1")
  while read -r verdict name; do
    is_expected=no
    for pattern in "${patterns[@]}"; do
      # shellcheck disable=SC2053  # The pattern is a glob.
      [[ $name != $pattern ]] || is_expected=yes is_used[$pattern]=yes
    done
    case "$verdict $is_expected" in
      "PASS no") passed=$((passed + 1)) ;;
      "FAIL yes") expected=$((expected + 1)) ;;
      SKIP*) skipped=$((skipped + 1)) ;;
      "PASS yes") problems+=("$1/$name passes: remove it from expected-failures.txt") ;;
      "FAIL no") problems+=("$1/$name FAILS: $(grep -A 1 -xF "FAIL $name" "$work/out" | sed -n 's/^# //p' | cut -c 1-400)") ;;
    esac
  done < <(grep -E '^(PASS|FAIL|SKIP) ' "$work/out")
  ((passed + expected + ${#problems[@]} > 0)) || problems+=("no test has run; is there a test of this name?")
  for pattern in "${patterns[@]}"; do
    [[ $# -gt 1 || -v is_used[$pattern] ]] || problems+=("no test matches $1/$pattern of expected-failures.txt")
  done
  [ ! -s "$work/node-problems" ] || problems+=("$(< "$work/node-problems")")
  ((${#problems[@]} == 0)) || printf '%s\n' "${problems[@]}"
  echo "$1: $passed passed, $expected failed as expected, $skipped skipped, ${#problems[@]} unexpected"
  ((${#problems[@]} == 0))
}
