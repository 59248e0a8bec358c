// An LD_PRELOAD library that makes every fsync and fdatasync take at least 4 ms.
// chaos-tests/preload also copies each flushed page, which would distort a benchmark.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { FLUSH_NS = 4000000, SECOND_NS = 1000000000 };

static int flush(long system_call, int file) {
  struct timespec end;
  clock_gettime(CLOCK_MONOTONIC, &end);
  end.tv_sec += (end.tv_nsec + FLUSH_NS) / SECOND_NS;
  end.tv_nsec = (end.tv_nsec + FLUSH_NS) % SECOND_NS;
  int result = syscall(system_call, file);
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {}
  return result;
}

int fsync(int file) { return flush(SYS_fsync, file); }
int fdatasync(int file) { return flush(SYS_fdatasync, file); }
