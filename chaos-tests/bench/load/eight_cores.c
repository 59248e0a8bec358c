// An LD_PRELOAD library that reports eight cores, so that a node starts the threads of a larger machine, with four shards.
#define _GNU_SOURCE
#include <sched.h>

enum { CORES = 8 };

int sched_getaffinity(pid_t process, size_t size_bytes, cpu_set_t *cores) {
  (void)process;
  CPU_ZERO_S(size_bytes, cores);
  for (int core = 0; core < CORES; core++) CPU_SET_S(core, size_bytes, cores);
  return 0;
}
