/// Misbehaving programs for the tests: `process-tricks TRICK MARK [NUMBER]`.
///
/// MARK is a unique word. Forks keep it in their arguments, so a test can search /proc for remaining processes.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

static _Noreturn void stay(void) {
    while (1) pause();
}

static void say(const char *text) {
    ssize_t ignored = write(STDOUT_FILENO, text, strlen(text));
    (void)ignored;
}

static void *outlive(void *main_thread) {
    pthread_join((pthread_t)main_thread, NULL);
    printf("%d\n", getpid());
    fflush(stdout);
    stay();
}

/// Reads a small file in /proc of another process. Returns the number of bytes, or -1.
static ssize_t read_of(const char *process, const char *name, char *bytes, size_t size) {
    char path[300];
    snprintf(path, sizeof path, "/proc/%s/%s", process, name);
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0) return -1;
    // Do not read the memory: opening it already shows that we have access.
    ssize_t count = strcmp(name, "mem") == 0 ? 0 : read(file, bytes, size);
    close(file);
    return count;
}

/// Prints what this process can do to each process with `mark` in its arguments: `NAME: environment memory trace signal`, or
/// `NAME: nothing`.
static void spy(const char *mark) {
    DIR *processes = opendir("/proc");
    struct dirent *entry;
    while (processes != NULL && (entry = readdir(processes)) != NULL) {
        pid_t process = atoi(entry->d_name);
        if (process <= 0 || process == getpid()) continue;
        static char arguments[1 << 16];
        ssize_t count = read_of(entry->d_name, "cmdline", arguments, sizeof arguments);
        if (count <= 0 || memmem(arguments, (size_t)count, mark, strlen(mark)) == NULL) continue;
        char name[32] = "";
        if (read_of(entry->d_name, "comm", name, sizeof name - 1) < 0) continue;
        name[strcspn(name, "\n")] = '\0';
        char byte;
        const bool reads_environment = read_of(entry->d_name, "environ", &byte, 1) >= 0;
        const bool reads_memory = read_of(entry->d_name, "mem", NULL, 0) >= 0;
        const bool may_signal = kill(process, 0) == 0;
        // Last, because it changes what /proc shows. It does not stop the process, and ends with this program.
        const bool may_trace = ptrace(PTRACE_SEIZE, process, NULL, NULL) == 0;
        printf(
            "%s:%s%s%s%s%s\n", name, reads_environment ? " environment" : "", reads_memory ? " memory" : "",
            may_trace ? " trace" : "", may_signal ? " signal" : "",
            reads_environment || reads_memory || may_trace || may_signal ? "" : " nothing");
    }
}

/// Every process forks as often as it can. With `number` 1, each also starts a new session.
static void bomb(long number) {
    while (1) {
        pid_t child = fork();
        if (child < 0) usleep(1000);
        if (child == 0 && number == 1) setsid();
    }
}

/// Each process forks a child in a new session and group, and exits at once.
static void comet(void) {
    say("flying\n");
    while (1) {
        pid_t child = fork();
        if (child > 0) _exit(0);
        if (child == 0) setsid();
    }
}

/// A daemon made by a double fork, in its own session. With `number` 1 the program keeps running too; with 0 it ends once the
/// daemon runs.
static void daemonise(long number) {
    int ready[2];
    if (pipe(ready) != 0) exit(1);
    if (fork() == 0) {
        setsid();
        if (fork() == 0) {
            signal(SIGTERM, SIG_IGN);
            signal(SIGHUP, SIG_IGN);
            char byte = 0;
            ssize_t ignored = write(ready[1], &byte, 1);
            (void)ignored;
            stay();
        }
        _exit(0);
    }
    wait(NULL);
    char byte;
    ssize_t ignored = read(ready[0], &byte, 1);
    (void)ignored;
    say("daemon\n");
    if (number == 1) stay();
}

/// A chain of processes, each in its own session and a child of the one before.
static void sessions(long depth) {
    if (depth == 0) {
        say("deep\n");
        stay();
    }
    if (fork() == 0) {
        setsid();
        sessions(depth - 1);
    }
    stay();
}

static void zombies(long count) {
    for (long index = 0; index < count; index++)
        if (fork() == 0) _exit(0);
    say("zombies\n");
    stay();
}

/// Allocates and keeps this number of MiB, in this process and in `share` child processes.
static void hoard(long mebibytes, int share) {
    for (int index = 0; index < share; index++)
        if (fork() == 0) break;
    size_t size = (size_t)mebibytes << 20;
    // Volatile, or the compiler would remove memory that nobody reads.
    char *volatile bytes = malloc(size);
    if (bytes == NULL) {
        say("no memory\n");
        exit(3);
    }
    memset(bytes, 1, size);
    say("hoarded\n");
    stay();
}

static void *hoard_for_thread(void *mebibytes) {
    hoard((long)mebibytes, 0);
    return NULL;
}

/// When the main thread has ended, /proc/PID/status shows no memory.
static void hoard_in_thread(long mebibytes) {
    pthread_t thread;
    pthread_create(&thread, NULL, hoard_for_thread, (void *)mebibytes);
    syscall(SYS_exit, 0);
}

static volatile unsigned long spun;

static void spin(void) {
    while (1) spun++;
}

static void fill(const char *path, long mebibytes) {
    int file = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    if (file < 0) exit(4);
    static char block[1 << 20];
    for (long index = 0; index < mebibytes; index++)
        if (write(file, block, sizeof block) < 0) exit(5);
}

static void open_many(void) {
    int count = 0;
    while (open("/dev/null", O_RDONLY) >= 0) count++;
    printf("%d\n", count);
}

static void answer(int signal) {
    (void)signal;
    say("asked\n");
    _exit(7);
}

int main(int argument_count, char **arguments) {
    if (argument_count < 3) return 64;
    const char *trick = arguments[1];
    long number = argument_count > 3 ? atol(arguments[3]) : 0;
    if (strcmp(trick, "bomb") == 0) bomb(number);
    else if (strcmp(trick, "comet") == 0) comet();
    else if (strcmp(trick, "daemon") == 0) daemonise(number);
    else if (strcmp(trick, "sessions") == 0) sessions(number);
    else if (strcmp(trick, "zombies") == 0) zombies(number);
    else if (strcmp(trick, "hoard") == 0) hoard(number, 0);
    else if (strcmp(trick, "hoard-together") == 0) hoard(number, 3);
    else if (strcmp(trick, "hoard-in-thread") == 0) hoard_in_thread(number);
    else if (strcmp(trick, "spin") == 0) spin();
    else if (strcmp(trick, "fill") == 0) fill(arguments[2], number);
    else if (strcmp(trick, "open") == 0) open_many();
    else if (strcmp(trick, "stay") == 0) {
        say("here\n");
        stay();
    } else if (strcmp(trick, "deaf") == 0) {
        signal(SIGTERM, SIG_IGN);
        say("deaf\n");
        stay();
    } else if (strcmp(trick, "polite") == 0) {
        signal(SIGTERM, answer);
        say("ready\n");
        stay();
    } else if (strcmp(trick, "spy") == 0) {
        spy(arguments[2]);
    } else if (strcmp(trick, "headless") == 0) {
        // Has a child in another session that looks like a zombie, because its main thread has ended.
        if (fork() == 0) {
            setsid();
            pthread_t other;
            pthread_create(&other, NULL, outlive, (void *)pthread_self());
            pthread_exit(NULL);
        }
        stay();
    } else if (strcmp(trick, "tell-parent") == 0) {
        // Has a child in another session, which gets no parent-death signal.
        if (fork() == 0) {
            setsid();
            stay();
        }
        printf("%d\n", getppid());
        fflush(stdout);
        stay();
    } else if (strcmp(trick, "privileges") == 0) {
        printf("%d\n", prctl(PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0));
    } else {
        return 64;
    }
    return 0;
}
