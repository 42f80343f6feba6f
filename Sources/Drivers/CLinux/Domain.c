#include "Domain.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "Spawn.h"

// From <linux/landlock.h>, which is missing or incomplete in older kernel headers. The system call numbers are the same on all
// architectures.
enum { create_ruleset = 444, add_rule = 445, restrict_self = 446 };
static const uint32_t version_flag = 1;
static const int path_beneath = 1;
static const uint64_t move_files = 1 << 13;   // LANDLOCK_ACCESS_FS_REFER
static const uint64_t scope_signals = 1 << 1;  // LANDLOCK_SCOPE_SIGNAL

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
