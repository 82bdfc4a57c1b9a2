/* Loaded into a node under test: every name has the address in the file that NAME_SERVICE names.
 * With the word "hang" there, a lookup takes a minute. With that or any other word, it fails. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints,
                struct addrinfo **found) {
  __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
  struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
  char word[64] = "";
  FILE *file = fopen(getenv("NAME_SERVICE"), "r");
  if (file) {
    if (fscanf(file, "%63s", word) != 1)
      word[0] = 0;
    fclose(file);
  }
  if (strcmp(word, "hang") == 0)
    sleep(60);
  return real(word, service, &numeric, found);
}
