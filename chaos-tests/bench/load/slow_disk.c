// An LD_PRELOAD library that models one slow disk per process, for the writes of the commit logs.
// A flush takes 2 ms, plus the file's unflushed bytes at 60 MB/s. Files share that bandwidth in turns of 64 KiB.
#define _GNU_SOURCE
#include <linux/magic.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

enum { LATENCY_US = 2000, BYTES_PER_US = 60, TURN_BYTES = 65536, INODE_SLOTS = 65536 };

static atomic_long *unflushed_bytes(int file) {
  static atomic_long by_inode[INODE_SLOTS];
  struct stat status = {0};
  fstat(file, &status);
  return &by_inode[status.st_ino % INODE_SLOTS];
}

static long now_us(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

static void sleep_until(long end_us) {
  for (long rest_us; (rest_us = end_us - now_us()) > 0;) usleep(rest_us);
}

// Reserves the disk from `begin_us` at the earliest, and returns the end of the turn.
static long take_turn(long begin_us, long bytes) {
  static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
  static long free_at_us;
  pthread_mutex_lock(&lock);
  long end_us = free_at_us = MAX(free_at_us, begin_us) + bytes / BYTES_PER_US;
  pthread_mutex_unlock(&lock);
  return end_us;
}

ssize_t pwritev(int file, const struct iovec *slices, int count, off_t position) {
  ssize_t written = syscall(SYS_pwritev, file, slices, count, position, 0L);
  if (written > 0) *unflushed_bytes(file) += written;
  return written;
}

int fdatasync(int file) {
  long time_us = now_us();
  for (long bytes = atomic_exchange(unflushed_bytes(file), 0); bytes > 0; bytes -= TURN_BYTES) {
    time_us = take_turn(time_us, MIN(bytes, TURN_BYTES));
    sleep_until(time_us);
  }
  sleep_until(time_us + LATENCY_US);
  return syscall(SYS_fdatasync, file);
}

// tmpfs would zero every preallocated page, which no disk does.
int fallocate(int file, int mode, off_t position, off_t length) {
  struct statfs file_system;
  struct stat status;
  if (fstatfs(file, &file_system) != 0 || fstat(file, &status) != 0) return -1;
  if (mode != 0 || file_system.f_type != TMPFS_MAGIC) return syscall(SYS_fallocate, file, mode, position, length);
  return position + length > status.st_size ? ftruncate(file, position + length) : 0;
}
