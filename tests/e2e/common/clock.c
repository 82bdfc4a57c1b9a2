/* Loaded into a node under test: its wall clock shows as many seconds more than the machine's as the
 * file says that WALL_CLOCK_AHEAD names. It gains the parts per million of WALL_CLOCK_GAIN. All other
 * clocks are left alone. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long long gain, began_ns;

static long long nanoseconds(const struct timespec *time) {
  return time->tv_sec * 1000000000LL + time->tv_nsec;
}

__attribute__((constructor)) static void begin(void) {
  struct timespec now;
  const char *text = getenv("WALL_CLOCK_GAIN");
  syscall(SYS_clock_gettime, CLOCK_REALTIME, &now);
  began_ns = nanoseconds(&now);
  gain = text ? atoll(text) : 0;
}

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
  long long shown = nanoseconds(now) + (nanoseconds(now) - began_ns) / 1000 * gain / 1000;
  now->tv_sec = shown / 1000000000 + ahead;
  now->tv_nsec = shown % 1000000000;
  return 0;
}
