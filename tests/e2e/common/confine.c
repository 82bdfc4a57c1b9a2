// Runs a program under a seccomp filter, as a container runtime does. confine.rs makes rules.h.
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define UNLESS(value, skip) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, skip)
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)
#define KILL BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS)
#define REFUSE(error) BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | error)

#define ON(call, action) LOAD(nr), UNLESS(call, 1), action
#define SCMP_CMP_LE(call, index, most, unused) \
    LOAD(nr), UNLESS(call, 3), LOAD(args[index]), \
    BPF_JUMP(BPF_JMP | BPF_JGT | BPF_K, most, 1, 0), ALLOW
#define SCMP_CMP_MASKED_EQ(call, index, mask, value) \
    LOAD(nr), UNLESS(call, 4), LOAD(args[index]), \
    BPF_STMT(BPF_ALU | BPF_AND | BPF_K, mask), UNLESS(value, 1), ALLOW

int main(int argc, char **argv) {
    struct sock_filter rules[] = {
#include "rules.h"
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (argc > 1 && !prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) &&
        !prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) {
        execvp(argv[1], argv + 1);
    }
    perror("confine");
    return 127;
}
