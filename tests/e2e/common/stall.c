/* Loaded into a node under test, with `--io epoll`: its syncs do not end while the file exists that
 * STALL_SYNCS names. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
  while (access(getenv("STALL_SYNCS"), F_OK) == 0)
    usleep(1000);
  return (int)syscall(SYS_fdatasync, fd);
}
