# Helpers for kafka.sh, nats.sh, rocketmq.sh and s3.sh. Requires: $run, the cluster's directory.

peers_dir=${PEERS_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/broker-peers}
start_limit_s=300
stop_limit_s=60
# JVM options for short-lived tools. They halve the CPU time of startup.
quick_jvm=-XX:TieredStopAtLevel=1

die() {
  echo "$(basename "$0"): $*" >&2
  exit 1
}

# Prints the comment at the head of the script.
usage() { sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"; }

# fetch POM DIRECTORY MAVEN_OPTIONS…: downloads the jars of a pom.xml and their dependencies, unless they are cached.
fetch() {
  [ ! -e "$2/.complete" ] || return 0
  command -v javac > /dev/null || die "a JDK, version 25 or newer, is not installed: there is no \`javac\` on the PATH"
  command -v mvn > /dev/null || die "Maven is not installed: there is no \`mvn\` on the PATH"
  echo "fetching $2 with Maven" >&2
  rm -rf "$2"
  mvn -B -q -f "$1" "${@:3}" dependency:copy-dependencies -DincludeScope=runtime "-DoutputDirectory=$2" >&2
  touch "$2/.complete"
}

is_listening() { (exec 3<> "/dev/tcp/127.0.0.1/$1") 2> /dev/null; }

# launch NAME COMMAND…: starts a server in a new session, in the directory $run/NAME.
launch() {
  local dir=$run/$1
  (cd "$dir" && PEER_PROCESS=$dir exec setsid "${@:2}" >> out.log 2>&1 < /dev/null) &
  echo $! > "$dir/pid"
  wait_until "the start of $1; see $dir/out.log" pid_of "$1" > /dev/null
}

# pid_of NAME: fails unless the process runs. Its environment is checked because process ids are reused.
pid_of() {
  local pid
  pid=$(cat "$run/$1/pid" 2> /dev/null) && grep -qzxF -- "PEER_PROCESS=$run/$1" "/proc/$pid/environ" 2> /dev/null && echo "$pid"
}

# Prints "NAME PID" for each running process of the cluster.
pids() {
  local dir pid
  for dir in "$run"/*/; do
    if pid=$(pid_of "$(basename "$dir")"); then echo "$(basename "$dir") $pid"; fi
  done
}

# wait_until WHAT COMMAND…
wait_until() {
  local end=$((SECONDS + start_limit_s))
  until "${@:2}"; do
    ((SECONDS < end)) || die "timed out after $start_limit_s s waiting for $1"
    sleep 0.2
  done
}

# listens NAME PORT: aborts the script if the process has exited.
listens() {
  pid_of "$1" > /dev/null || die "$1 has exited; the end of $run/$1/out.log:"$'\n'"$(tail -n 20 "$run/$1/out.log")"
  is_listening "$2"
}

# Stops the cluster and deletes its data. The data is not kept, so nothing needs a clean shutdown.
stop() {
  local name pid end=$((SECONDS + stop_limit_s))
  while read -r name pid; do
    kill -KILL "$pid"
    # The last thread may stay as a zombie, which holds no ports.
    while (($(ls "/proc/$pid/task" 2> /dev/null | wc -l) > 1)); do
      ((SECONDS < end)) || die "$name does not exit"
      sleep 0.1
    done
  done < <(pids)
  rm -rf "$run"
}
