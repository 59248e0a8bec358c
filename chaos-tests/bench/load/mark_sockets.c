// An LD_PRELOAD library that marks every socket with its process id, so that a firewall can tell processes on loopback apart.
// An accepted socket inherits the mark of its listener. Setting a mark needs root.
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

int socket(int domain, int type, int protocol) {
  int file = syscall(SYS_socket, domain, type, protocol);
  int mark = getpid();
  if (file >= 0 && setsockopt(file, SOL_SOCKET, SO_MARK, &mark, sizeof mark) != 0) {
    perror("cannot mark a socket");
    abort();
  }
  return file;
}
