#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "Spawn.h"
#include "ProcessTree.h"
#include "RunDirectories.h"
#include "UnusedLibraries.h"
#include "Supervisor.h"

/// A program that is started with this argv[0], and without arguments, becomes a fork server.
static char fork_server_name[] = "gaia-fork-server";

/// Maximum number of concurrent jobs; a request for more fails. No worker has this many slots.
#define SUPERVISORS_MAX 16384

static pid_t supervisors[SUPERVISORS_MAX];
static size_t supervisor_count;

/// The variable that names the parent of the runs' directories.
#define RUNS_VARIABLE "GAIA_RUNS"
/// The byte of a message with which a worker stops its fork server. Requests have 0.
static const char stop_message = 1;
static bool was_stopped;

// MARK: - The worker's side

int gaia_control_pair(int ends[2]) {
    return socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends);
}

pid_t gaia_fork_server_start(const char *runs, int *socket, struct gaia_spawn_failure *failure) {
    int ends[2];
    if (gaia_control_pair(ends) != 0) {
        *failure = (struct gaia_spawn_failure){.step = GAIA_SPAWN_STEP_PREPARE, .error = errno};
        return -1;
    }
    char *const arguments[] = {fork_server_name, NULL};
    // Bind all functions at the start: later, most libraries are unmapped.
    static char bind_now[] = "LD_BIND_NOW=1";
    // The program can link tcmalloc, which calls into those libraries when its heap grows. With libc first, malloc is libc's.
    static char libc_first[] = "LD_PRELOAD=libc.so.6";
    char runs_setting[sizeof RUNS_VARIABLE + PATH_MAX + 1];
    snprintf(runs_setting, sizeof runs_setting, RUNS_VARIABLE "=%s", runs);
    char *const environment[] = {bind_now, libc_first, runs_setting, NULL};
    const struct gaia_spawn_request request = {
        .executable = "/proc/self/exe",
        .executable_descriptor = -1,
        .arguments = arguments,
        .environment = environment,
        .directory = "/",
        .directory_descriptor = -1,
        .standard_input = ends[1],
        .standard_output = -1,
        .standard_error = -1,
        .own_session = true,
        .parent_death_signal = SIGTERM,
    };
    pid_t server = gaia_spawn(&request, failure);
    close(ends[1]);
    if (server < 0) close(ends[0]);
    else *socket = ends[0];
    return server;
}

void gaia_fork_server_stop(int socket) {
    // If the message does not arrive, the fork server only takes longer to end.
    ssize_t unused = send(socket, &stop_message, 1, MSG_NOSIGNAL | MSG_DONTWAIT);
    (void)unused;
    close(socket);
}

/// Space for the control message with the descriptors of one request, aligned as required.
union descriptor_message {
    struct cmsghdr header;
    char bytes[CMSG_SPACE(sizeof(int) * GAIA_JOB_FD_COUNT)];
};

int gaia_fork_server_submit(int socket, const int descriptors[GAIA_JOB_FD_COUNT]) {
    char byte = 0;
    struct iovec vector = {.iov_base = &byte, .iov_len = 1};
    union descriptor_message control = {0};
    struct msghdr message = {
        .msg_iov = &vector, .msg_iovlen = 1, .msg_control = control.bytes, .msg_controllen = sizeof control.bytes};
    struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    header->cmsg_level = SOL_SOCKET;
    header->cmsg_type = SCM_RIGHTS;
    header->cmsg_len = CMSG_LEN(sizeof(int) * GAIA_JOB_FD_COUNT);
    memcpy(CMSG_DATA(header), descriptors, sizeof(int) * GAIA_JOB_FD_COUNT);
    ssize_t count;
    do count = sendmsg(socket, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
    while (count < 0 && errno == EINTR);
    return count == 1 ? 0 : -1;
}

int gaia_control_send(int control, enum gaia_job_command command) {
    uint8_t byte = (uint8_t)command;
    return send(control, &byte, sizeof byte, MSG_NOSIGNAL | MSG_DONTWAIT) == sizeof byte ? 0 : -1;
}

int gaia_control_receive(int control, struct gaia_job_report *report) {
    ssize_t count;
    // If the supervisor has exited without reading a command, Linux reports a reset once, before the report.
    do count = recv(control, report, sizeof *report, MSG_DONTWAIT);
    while (count < 0 && (errno == EINTR || errno == ECONNRESET));
    if (count < 0) return -1;
    return count == (ssize_t)sizeof *report ? 1 : 0;
}

int gaia_memory_file(const void *bytes, size_t count) {
    int file = memfd_create("gaia", MFD_CLOEXEC);
    if (file < 0) return -1;
    for (size_t done = 0; done < count;) {
        ssize_t written = write(file, (const char *)bytes + done, count - done);
        if (written < 0 && errno == EINTR) continue;
        if (written < 0) {
            int error = errno;
            close(file);
            errno = error;
            return -1;
        }
        done += (size_t)written;
    }
    // Open it again: the new descriptor starts at the beginning and cannot write.
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", file);
    int reading = open(path, O_RDONLY | O_CLOEXEC);
    int error = errno;
    close(file);
    errno = error;
    return reading;
}

// MARK: - The fork server's side

static struct excluded_children all_supervisors(void) {
    return (struct excluded_children){.ids = supervisors, .count = supervisor_count};
}

/// Receives one request and forks its supervisor. Returns false if the worker is gone.
static bool serve(int socket, int signals) {
    char byte;
    struct iovec vector = {.iov_base = &byte, .iov_len = 1};
    union descriptor_message control;
    struct msghdr message = {
        .msg_iov = &vector, .msg_iovlen = 1, .msg_control = control.bytes, .msg_controllen = sizeof control.bytes};
    ssize_t count = recvmsg(socket, &message, MSG_CMSG_CLOEXEC | MSG_DONTWAIT);
    if (count < 0) return errno == EAGAIN || errno == EINTR || errno == EMFILE;
    was_stopped = count > 0 && byte == stop_message;
    if (count == 0 || was_stopped) return false;
    struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    if (header == NULL || header->cmsg_type != SCM_RIGHTS) return true;
    int descriptors[GAIA_JOB_FD_COUNT];
    size_t received = (header->cmsg_len - CMSG_LEN(0)) / sizeof(int);
    memcpy(descriptors, CMSG_DATA(header), sizeof(int) * received);

    if (received == GAIA_JOB_FD_COUNT) {
        pid_t server = getpid();
        pid_t child = -1;
        if (supervisor_count == SUPERVISORS_MAX) errno = EAGAIN;
        else child = _Fork();
        if (child == 0) {
            close(socket);
            supervise(descriptors, signals, server);
        }
        if (child < 0) report_failure(descriptors[GAIA_JOB_FD_CONTROL], GAIA_SPAWN_STEP_FORK, errno);
        else supervisors[supervisor_count++] = child;
    }
    for (size_t index = 0; index < received; index++) close(descriptors[index]);
    return true;
}

/// Reaps children that have ended. Returns true if one of them was a supervisor that was killed.
static bool reap_supervisors(void) {
    bool was_killed = false;
    int status;
    pid_t child;
    while ((child = waitpid(-1, &status, WNOHANG | __WALL)) > 0) {
        for (size_t index = 0; index < supervisor_count; index++) {
            if (supervisors[index] != child) continue;
            supervisors[index] = supervisors[--supervisor_count];
            was_killed = was_killed || WIFSIGNALED(status);
            break;
        }
    }
    return was_killed;
}

/// How long to wait for killed processes to end before looking for more.
static const int kill_round_milliseconds = 20;

static void kill_everything(int signals) {
    const struct excluded_children none = {0};
    while (true) {
        tree_kill_round(none);
        int status;
        pid_t child;
        while ((child = waitpid(-1, &status, WNOHANG | __WALL)) > 0) continue;
        if (child < 0 && errno == ECHILD) return;
        struct pollfd ended = {.fd = signals, .events = POLLIN};
        poll(&ended, 1, kill_round_milliseconds);
        struct signalfd_siginfo info;
        while (read(signals, &info, sizeof info) > 0) continue;
    }
}

/// How long to wait for a dying worker to end. Until then it has the locks on the directories of its runs.
static const int worker_end_milliseconds = 2000;

/// - `worker`: a process descriptor, or -1.
static void remove_run_directories(int worker) {
    const char *runs = getenv(RUNS_VARIABLE);
    if (runs == NULL || runs[0] == '\0') return;
    struct pollfd ended = {.fd = worker, .events = POLLIN};
    poll(&ended, 1, worker_end_milliseconds);
    gaia_run_directories_sweep(runs);
}

static _Noreturn void run_fork_server(int standard_input) {
    prctl(PR_SET_NAME, "gaia-forkserver");  // at most 15 bytes
    unmap_unused_libraries();
    if (prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0) _exit(1);
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, NULL);
    sigset_t wanted;
    sigemptyset(&wanted);
    sigaddset(&wanted, SIGCHLD);
    sigaddset(&wanted, SIGTERM);
    // Supervisors inherit this descriptor. A signalfd returns the signals of the process that reads it.
    int signals = signalfd(-1, &wanted, SFD_CLOEXEC | SFD_NONBLOCK);
    // Move the socket away from the standard descriptors, which programs would inherit.
    int socket = fcntl(standard_input, F_DUPFD_CLOEXEC, 3);
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (signals < 0 || socket < 0 || null < 0 || dup2(null, standard_input) < 0) _exit(1);

    int worker = gaia_pidfd_open(getppid());
    bool may_have_strays = false;
    while (true) {
        // A child that we did not fork was left by a killed supervisor. Kill such children one round at a time, so that a process
        // that cannot die does not delay new jobs.
        if (may_have_strays) may_have_strays = tree_kill_round(all_supervisors()) > 0;
        struct pollfd events[] = {
            {.fd = socket, .events = POLLIN},
            {.fd = signals, .events = POLLIN},
        };
        if (poll(events, 2, may_have_strays ? kill_round_milliseconds : -1) < 0) continue;
        if (events[1].revents != 0) {
            if (got_sigterm(signals)) break;
            may_have_strays = reap_supervisors() || may_have_strays;
        }
        if (events[0].revents != 0 && !serve(socket, signals)) break;
    }
    kill_everything(signals);
    close(socket);
    if (!was_stopped) remove_run_directories(worker);
    _exit(0);
}

/// Runs before `main` in every program that links this library. It does nothing unless argv[0] is `fork_server_name`, there are
/// no arguments, and standard input is a socket. Starting a fork server by hand gives a user nothing: it runs that user's own
/// requests with that user's own rights.
__attribute__((constructor)) static void become_fork_server_if_asked(int argument_count, char **arguments) {
    if (argument_count != 1 || strcmp(arguments[0], fork_server_name) != 0) return;
    int kind;
    socklen_t size = sizeof kind;
    if (getsockopt(STDIN_FILENO, SOL_SOCKET, SO_TYPE, &kind, &size) != 0 || kind != SOCK_SEQPACKET) return;
    run_fork_server(STDIN_FILENO);
}
