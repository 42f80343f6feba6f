#include "Domain.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "Spawn.h"

// From <linux/landlock.h>, which is missing or incomplete in older kernel headers. The system call numbers are the same on all
// architectures.
enum { create_ruleset = 444, add_rule = 445, restrict_self = 446 };
static const uint32_t version_flag = 1;
static const int path_beneath = 1;
// LANDLOCK_ACCESS_FS_*. The bits 4 to 12 are for removing entries, and for creating each kind of entry.
enum {
    execute_file = 1 << 0,
    write_file = 1 << 1,
    read_file = 1 << 2,
    list_directory = 1 << 3,
    make_devices = 1 << 6 | 1 << 11,
    move_files = 1 << 13,       // from version 2 on
    truncate_file = 1 << 14,    // 3
    control_device = 1 << 15,   // 5
    connect_socket = 1 << 16,   // 9
};
// LANDLOCK_SCOPE_*, from version 6 on.
enum { scope_abstract_sockets = 1 << 0, scope_signals = 1 << 1 };

struct ruleset {
    uint64_t files;
    uint64_t network;
    uint64_t scoped;
};

struct path_rule {
    uint64_t allowed;
    int32_t parent;
} __attribute__((packed));

enum gaia_domain_strength gaia_domain_strength(void) {
    long version = syscall(create_ruleset, NULL, 0, version_flag);
    // Version 1 always forbids moving files between directories. An error means that the kernel has no Landlock, or that a system
    // call filter forbids it.
    if (version < 2) return GAIA_DOMAIN_NONE;
    return version < 6 ? GAIA_DOMAIN_MEMORY : GAIA_DOMAIN_SIGNALS;
}

/// Allows what the ruleset would forbid. A domain must restrict something, but we want only the isolation.
static int allow_moves(int ruleset) {
    int root = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (root < 0) return -1;
    const struct path_rule rule = {.allowed = move_files, .parent = root};
    int result = (int)syscall(add_rule, ruleset, path_beneath, &rule, 0);
    close(root);
    return result;
}

int enter_domain(void) {
    enum gaia_domain_strength strength = gaia_domain_strength();
    if (strength == GAIA_DOMAIN_NONE) return 0;
    const bool has_signals = strength == GAIA_DOMAIN_SIGNALS;
    const struct ruleset rules = {.files = has_signals ? 0 : move_files, .scoped = has_signals ? scope_signals : 0};
    // Older kernels know only the first member.
    size_t size = has_signals ? sizeof rules : sizeof rules.files;
    int ruleset = (int)syscall(create_ruleset, &rules, size, 0);
    if (ruleset < 0) return -1;
    int result = has_signals ? 0 : allow_moves(ruleset);
    if (result == 0) result = (int)syscall(restrict_self, ruleset, 0);
    close(ruleset);
    return result;
}

// MARK: - Rules for files

/// All rights to files that this kernel can restrict. Each version has added the next higher bit.
static uint64_t known_rights(void) {
    long version = syscall(create_ruleset, NULL, 0, version_flag);
    uint64_t highest = version >= 9 ? connect_socket : version >= 5 ? control_device : version >= 3 ? truncate_file : move_files;
    return highest * 2 - 1;
}

bool rules_cover_sockets(void) { return (known_rights() & connect_socket) != 0; }

int gaia_rules_create(void) {
    const bool has_scopes = gaia_domain_strength() == GAIA_DOMAIN_SIGNALS;
    const struct ruleset rules = {.files = known_rights(), .scoped = scope_abstract_sockets | scope_signals};
    return (int)syscall(create_ruleset, &rules, has_scopes ? sizeof rules : sizeof rules.files, 0);
}

int gaia_rules_allow(int rules, int file, bool is_writable) {
    struct stat status;
    if (fstat(file, &status) != 0) return -1;
    uint64_t rights = is_writable ? ~(uint64_t)make_devices : execute_file | read_file | list_directory | connect_socket;
    // The kernel refuses a rule that gives a single file the rights of a directory.
    if (!S_ISDIR(status.st_mode)) rights &= execute_file | write_file | read_file | truncate_file | control_device | connect_socket;
    const struct path_rule rule = {.allowed = rights & known_rights(), .parent = file};
    return (int)syscall(add_rule, rules, path_beneath, &rule, 0);
}

/// A program that runs as root could get around Landlock with these capabilities. For example, CAP_PERFMON lets it read the
/// environment of every process. With PR_SET_NO_NEW_PRIVS, exec does not bring them back.
static int drop_capabilities(void) {
    const uint64_t dropped = 1ULL << CAP_DAC_READ_SEARCH | 1ULL << CAP_SYS_MODULE | 1ULL << CAP_SYS_RAWIO |
                             1ULL << CAP_SYS_PTRACE | 1ULL << CAP_SYS_ADMIN | 1ULL << CAP_SYS_BOOT | 1ULL << CAP_NET_RAW |
                             1ULL << CAP_PERFMON | 1ULL << CAP_BPF | 1ULL << CAP_CHECKPOINT_RESTORE;
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct halves[2];
    if (syscall(SYS_capget, &header, halves) != 0) return -1;
    for (int half = 0; half < 2; half++) {
        const uint32_t kept = ~(uint32_t)(dropped >> 32 * half);
        halves[half].effective &= kept;
        halves[half].permitted &= kept;
        halves[half].inheritable &= kept;
    }
    return (int)syscall(SYS_capset, &header, halves);
}

int enter_rules(int rules) { return drop_capabilities() != 0 ? -1 : (int)syscall(restrict_self, rules, 0); }
