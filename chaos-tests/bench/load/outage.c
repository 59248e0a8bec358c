// An LD_PRELOAD library for outages of one process. Each lasts while a file beside the library exists:
// flushes hang with outage.so.disk-PID, and name lookups fail with outage.so.dns-PID.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_down(const char *service) {
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s.%s-%d", getenv("LD_PRELOAD"), service, getpid());
  return access(path, F_OK) == 0;
}

static int flush(long system_call, int file) {
  while (is_down("disk")) usleep(10000);
  return syscall(system_call, file);
}

int fsync(int file) { return flush(SYS_fsync, file); }
int fdatasync(int file) { return flush(SYS_fdatasync, file); }

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **addresses) {
  __typeof__(&getaddrinfo) real = dlsym(RTLD_NEXT, "getaddrinfo");
  return is_down("dns") ? EAI_AGAIN : real(name, service, hints, addresses);
}
