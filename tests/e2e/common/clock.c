/* Loaded into a node under test: its wall clock shows as many seconds more than the machine's as the
 * file says that WALL_CLOCK_AHEAD names. All other clocks are left alone. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  static __thread time_t read_at;
  static __thread long ahead;
  long failed = syscall(SYS_clock_gettime, clock, now);
  if (failed || clock != CLOCK_REALTIME)
    return (int)failed;
  if (now->tv_sec != read_at) {
    const char *name = getenv("WALL_CLOCK_AHEAD");
    FILE *file = name ? fopen(name, "r") : NULL;
    if (file) {
      if (fscanf(file, "%ld", &ahead) != 1)
        ahead = 0;
      fclose(file);
    }
    read_at = now->tv_sec;
  }
  now->tv_sec += ahead;
  return 0;
}
