#include "Spawn.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/close_range.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "Domain.h"

// From <linux/close_range.h>, which is missing in kernel headers before 5.11.
#ifndef CLOSE_RANGE_CLOEXEC
#define CLOSE_RANGE_CLOEXEC (1U << 2)
#endif

static _Noreturn void fail(int report, int step) {
    struct gaia_spawn_failure failure = {.step = step, .error = errno};
    // A pipe accepts this few bytes in one write. If the reader is gone, nobody needs them.
    ssize_t ignored = write(report, &failure, sizeof failure);
    (void)ignored;
    _exit(127);
}

/// Moves a descriptor above the three standard ones, so that setting those up does not overwrite it.
static int move_above_standard(int descriptor, int report) {
    if (descriptor < 0) {
        descriptor = open("/dev/null", O_RDWR | O_CLOEXEC);
        if (descriptor < 0) fail(report, GAIA_SPAWN_STEP_DESCRIPTORS);
    }
    if (descriptor > STDERR_FILENO) return descriptor;
    int copy = fcntl(descriptor, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    if (copy < 0) fail(report, GAIA_SPAWN_STEP_DESCRIPTORS);
    return copy;
}

static void set_standard_descriptors(const struct gaia_spawn_request *request, int report) {
    int input = move_above_standard(request->standard_input, report);
    int output = move_above_standard(request->standard_output, report);
    int error = move_above_standard(request->standard_error, report);
    if (dup2(input, STDIN_FILENO) < 0 || dup2(output, STDOUT_FILENO) < 0 || dup2(error, STDERR_FILENO) < 0)
        fail(report, GAIA_SPAWN_STEP_DESCRIPTORS);
    // Close them at exec and not now: the report pipe is needed until then.
    if (syscall(SYS_close_range, (unsigned)STDERR_FILENO + 1, ~0U, CLOSE_RANGE_CLOEXEC) != 0)
        fail(report, GAIA_SPAWN_STEP_DESCRIPTORS);
}

/// Sets a soft and a hard limit, but never above the parent's hard limit.
static void limit(int resource, uint64_t value, uint64_t hard_margin, int report) {
    if (value == 0) return;
    struct rlimit limit;
    if (getrlimit(resource, &limit) != 0) fail(report, GAIA_SPAWN_STEP_LIMITS);
    if (value + hard_margin < limit.rlim_max) limit.rlim_max = value + hard_margin;
    limit.rlim_cur = value < limit.rlim_max ? value : limit.rlim_max;
    if (setrlimit(resource, &limit) != 0) fail(report, GAIA_SPAWN_STEP_LIMITS);
}

static void set_limits(const struct gaia_spawn_limits *limits, int report) {
    const struct rlimit no_core = {.rlim_cur = 0, .rlim_max = 0};
    if (setrlimit(RLIMIT_CORE, &no_core) != 0) fail(report, GAIA_SPAWN_STEP_LIMITS);
    // The hard limit is a second higher. So SIGXCPU comes first, and shows which limit was exceeded.
    limit(RLIMIT_CPU, limits->cpu_seconds, 1, report);
    limit(RLIMIT_FSIZE, limits->file_bytes, 0, report);
    limit(RLIMIT_NOFILE, limits->open_files, 0, report);
    limit(RLIMIT_NPROC, limits->user_processes, 0, report);
}

/// Makes the OOM killer choose this child sooner. Raising the score needs no privilege. If /proc is missing, the child runs with
/// its normal score.
static void raise_oom_score(int adjustment) {
    int file = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (file < 0) return;
    char text[16];
    int length = 0;
    // Formatted by hand: in a vfork child, stdio would use the parent's locks.
    char digits[8];
    int count = 0;
    for (int rest = adjustment; rest > 0 && count < 8; rest /= 10) digits[count++] = (char)('0' + rest % 10);
    while (count > 0) text[length++] = digits[--count];
    ssize_t ignored = write(file, text, (size_t)length);
    (void)ignored;
    close(file);
}

static void become_user(const struct gaia_account *account, int report) {
    // Direct system calls: glibc's functions change all threads of the process by sending them signals, and in a vfork child
    // those are the parent's threads.
    if (syscall(SYS_setgroups, account->group_count, account->groups) != 0 ||
        syscall(SYS_setresgid, account->group, account->group, account->group) != 0 ||
        syscall(SYS_setresuid, account->user, account->user, account->user) != 0)
        fail(report, GAIA_SPAWN_STEP_USER);
}

static _Noreturn void become_child(const struct gaia_spawn_request *request, pid_t parent, int report) {
    // If this descriptor is one of the three standard ones, setting those up would close it.
    report = move_above_standard(report, report);
    // A direct system call, because glibc refuses to change the two signals that it uses itself, and we may have inherited them
    // as ignored. All zero means SIG_DFL with no flags and no mask, in the kernel's form of the structure.
    const unsigned long default_action[8] = {0};
    for (int signal = 1; signal < NSIG; signal++) syscall(SYS_rt_sigaction, signal, default_action, NULL, NSIG / 8);

    if (request->own_session && setsid() < 0) fail(report, GAIA_SPAWN_STEP_SESSION);
    // Before the change of user: after it, the file belongs to root.
    if (request->oom_score_adjustment > 0) raise_oom_score(request->oom_score_adjustment);
    if (request->account != NULL) become_user(request->account, report);
    if (request->parent_death_signal != 0) {
        // After the change of user, which would clear it.
        if (prctl(PR_SET_PDEATHSIG, request->parent_death_signal) != 0) fail(report, GAIA_SPAWN_STEP_PARENT_DEATH);
        // If the parent died before the call above, the signal will never come.
        if (getppid() != parent) _exit(127);
    }
    if (request->directory != NULL && chdir(request->directory) != 0) fail(report, GAIA_SPAWN_STEP_DIRECTORY);
    if (request->directory_descriptor >= 0 && fchdir(request->directory_descriptor) != 0)
        fail(report, GAIA_SPAWN_STEP_DIRECTORY);
    if (request->no_new_privileges && prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0)
        fail(report, GAIA_SPAWN_STEP_LIMITS);
    if (request->file_rules != NULL ? enter_rules(*request->file_rules) != 0 : request->own_domain && enter_domain() != 0)
        fail(report, GAIA_SPAWN_STEP_CONFINE);
    // This changes only the child: vfork does not share the umask.
    if (request->file_mode_mask != 0) umask(request->file_mode_mask);
    if (request->niceness > 0 &&
        setpriority(PRIO_PROCESS, 0, getpriority(PRIO_PROCESS, 0) + request->niceness) != 0)
        fail(report, GAIA_SPAWN_STEP_LIMITS);

    int executable = request->executable_descriptor;
    // The three standard descriptors are overwritten next.
    if (executable >= 0) executable = move_above_standard(executable, report);
    set_standard_descriptors(request, report);
    if (request->is_script && fcntl(executable, F_SETFD, 0) != 0) fail(report, GAIA_SPAWN_STEP_DESCRIPTORS);
    // Last, so that the limits do not affect the steps above.
    if (request->limits != NULL) set_limits(request->limits, report);

    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    if (executable >= 0)
        syscall(SYS_execveat, executable, "", request->arguments, request->environment, AT_EMPTY_PATH);
    else
        execve(request->executable, request->arguments, request->environment);
    fail(report, GAIA_SPAWN_STEP_EXEC);
}

pid_t gaia_spawn(const struct gaia_spawn_request *request, struct gaia_spawn_failure *failure) {
    int ends[2];
    if (gaia_pipe(ends) != 0) {
        *failure = (struct gaia_spawn_failure){.step = GAIA_SPAWN_STEP_PREPARE, .error = errno};
        return -1;
    }

    pid_t parent = getpid();
    // With vfork the child shares our memory: no page tables are copied, however large we are. But our signal handlers must not
    // run in it, so block all signals until the child has reset them.
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pid_t child = vfork();
    if (child == 0) become_child(request, parent, ends[1]);
    int fork_error = errno;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    close(ends[1]);

    if (child < 0) {
        close(ends[0]);
        *failure = (struct gaia_spawn_failure){.step = GAIA_SPAWN_STEP_FORK, .error = fork_error};
        return -1;
    }
    // Returns 0 when exec closes the child's end.
    ssize_t count;
    do count = read(ends[0], failure, sizeof *failure);
    while (count < 0 && errno == EINTR);
    close(ends[0]);
    if (count == (ssize_t)sizeof *failure) {
        while (waitpid(child, NULL, 0) < 0 && errno == EINTR) continue;
        return -1;
    }
    *failure = (struct gaia_spawn_failure){.step = GAIA_SPAWN_STEP_NONE};
    return child;
}

const int gaia_open_path = O_PATH;

int gaia_pidfd_open(pid_t process) { return (int)syscall(SYS_pidfd_open, process, 0); }

int gaia_pidfd_send_signal(int pidfd, int signal) {
    return (int)syscall(SYS_pidfd_send_signal, pidfd, signal, NULL, 0);
}

int gaia_pipe(int ends[2]) { return pipe2(ends, O_CLOEXEC); }
