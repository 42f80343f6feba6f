/// Starts a child process with settings that posix_spawn and Swift do not offer: working directory, descriptors, session,
/// parent-death signal, user, limits. Also declares system calls on process descriptors (pidfd) that glibc wraps only in part.
/// ForkServer.h runs and ends whole trees of processes.
#ifndef GAIA_SPAWN_H
#define GAIA_SPAWN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// Limits of one process. Zero keeps the parent's limit, and no limit is ever raised above the parent's. If any is given, core
/// dumps are off too, because a core file could contain secrets of the job.
///
/// Memory has no such limit. RLIMIT_AS and RLIMIT_DATA count addresses, and Node, Java and Go reserve far more than they use.
struct gaia_spawn_limits {
    uint64_t cpu_seconds;          // RLIMIT_CPU: SIGXCPU, and SIGKILL a second later
    uint64_t file_bytes;           // RLIMIT_FSIZE: SIGXFSZ
    uint64_t open_files;           // RLIMIT_NOFILE: EMFILE
    uint64_t user_processes;       // RLIMIT_NPROC: fork fails (EAGAIN) when the user has this many processes and
                                   // threads on the whole machine; the kernel exempts root
};

/// Maximum number of groups that an account can have here. Linux allows 65,536 per process; a service account has a few.
#define GAIA_GROUPS_MAX 256

/// A user with its groups, as a child process runs as it.
struct gaia_account {
    uid_t user;
    gid_t group;
    uint32_t file_mode_mask;  // 0: the parent's
    size_t group_count;
    gid_t groups[GAIA_GROUPS_MAX];
};

/// Settings of the child. All pointers need to be valid only during the call.
struct gaia_spawn_request {
    const char *_Nonnull executable;  // a path; PATH is not searched
    int executable_descriptor;        // the file to execute; the path is then used in errors only. Or -1
    bool is_script;                   // the file is a "#!" script. Its interpreter reads it as /dev/fd/N, so
                                      // this one descriptor stays open in the child
    char *_Nullable const *_Nonnull arguments;    // argv, ends with NULL
    char *_Nullable const *_Nonnull environment;  // envp, ends with NULL
    const char *_Nullable directory;  // NULL: the parent's directory
    int directory_descriptor;         // the directory as a descriptor, entered as the child's user; or -1
    int standard_input;               // a descriptor of the parent, or -1 for /dev/null
    int standard_output;              // the same
    int standard_error;               // the same; every other descriptor is closed in the child
    bool own_session;                 // setsid: the child gets no signals from the terminal
    int parent_death_signal;          // the child gets this signal when the thread that called gaia_spawn ends, so
                                      // call it from a long-lived thread. 0: the child can outlive us
    const struct gaia_account *_Nullable account;  // the user and groups to run as; NULL: the parent's
    const struct gaia_spawn_limits *_Nullable limits;
    bool no_new_privileges;           // the child gains nothing from set-user-id programs and file capabilities
    bool own_domain;                  // needs no_new_privileges. Isolates all processes outside the child's tree from
                                      // it, even those of its user, as far as gaia_domain_strength says
    const int *_Nullable file_rules;  // needs no_new_privileges. Like own_domain, and the child can use only the files
                                      // of these rules: see gaia_rules_create
    uint32_t file_mode_mask;          // umask(2) of the child; 0: the parent's
    int niceness;                     // 0 to 19, on top of the parent's
    int oom_score_adjustment;         // 0: the parent's. Up to 1000: the higher, the sooner the OOM killer ends it
};

/// The step that failed, for the error message.
enum gaia_spawn_step {
    GAIA_SPAWN_STEP_NONE = 0,
    GAIA_SPAWN_STEP_PREPARE,
    GAIA_SPAWN_STEP_FORK,
    GAIA_SPAWN_STEP_SESSION,
    GAIA_SPAWN_STEP_DESCRIPTORS,
    GAIA_SPAWN_STEP_USER,
    GAIA_SPAWN_STEP_PARENT_DEATH,
    GAIA_SPAWN_STEP_DIRECTORY,
    GAIA_SPAWN_STEP_EXEC,
    GAIA_SPAWN_STEP_LIMITS,
    GAIA_SPAWN_STEP_CONFINE,
    GAIA_SPAWN_STEP_USER_NAME,
};

struct gaia_spawn_failure {
    int step;   // enum gaia_spawn_step
    int error;  // its errno
};

/// Starts a child. Returns its process id once exec has succeeded, or -1 with `failure` filled in; a failed child is already
/// reaped. The child starts with no signal blocked and with all signal dispositions at their default.
pid_t gaia_spawn(const struct gaia_spawn_request *_Nonnull request, struct gaia_spawn_failure *_Nonnull failure);

/// What a Landlock domain protects processes outside of it from, even if they have the same user id.
enum gaia_domain_strength {
    GAIA_DOMAIN_NONE = 0,  // nothing: Linux before 5.19, or Landlock is off
    GAIA_DOMAIN_MEMORY,    // access to their memory and environment, and tracing
    GAIA_DOMAIN_SIGNALS,   // the same, and signals; from Linux 6.12 on
};

/// What this kernel supports.
enum gaia_domain_strength gaia_domain_strength(void);

/// Creates Landlock rules that allow no file yet. Returns their descriptor, close-on-exec, or -1 and errno.
int gaia_rules_create(void);

/// Allows reading and executing an open file, or everything under an open directory. Returns 0, or -1 and errno.
int gaia_rules_allow(int rules, int file, bool is_writable);

/// Looks up a user by name. Returns 1 if found, 0 if there is none, or -1 and errno (E2BIG: too many groups).
int gaia_account_find(const char *_Nonnull name, struct gaia_account *_Nonnull account);

/// Whether this user has a process that we can see. Returns false for an id that does not exist in this user namespace.
bool gaia_user_has_processes(uid_t user);

/// Opens a descriptor for the process that has this id now. It stays bound to that process, even when the id is reused. Returns
/// -1 and errno on failure.
int gaia_pidfd_open(pid_t process);

/// Sends a signal to the process of a pidfd. Returns 0, or -1 and errno (ESRCH if it has ended).
int gaia_pidfd_send_signal(int pidfd, int signal);

/// O_PATH, which Swift's Glibc module lacks: the descriptor refers to a file without opening it for reading.
extern const int gaia_open_path;

/// Makes a pipe, both ends close-on-exec. Returns 0, or -1 and errno.
int gaia_pipe(int ends[_Nonnull 2]);

#include "ForkServer.h"

#endif
