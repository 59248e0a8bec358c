# numbers COUNT RATE: prints 0, 1, … at RATE lines per second, for producers that read standard input.
numbers() {
  local begin=${EPOCHREALTIME//[.,]/} next=0 due
  while ((next < $1)); do
    sleep 0.05
    due=$(((${EPOCHREALTIME//[.,]/} - begin) * $2 / 1000000))
    ((due < $1)) || due=$1
    ((due > next)) && seq "$next" $((due - 1))
    next=$due
  done
}
