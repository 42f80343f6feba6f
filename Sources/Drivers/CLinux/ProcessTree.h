/// Counts, signals and kills all descendants of this process, which must be a single-threaded subreaper.
#ifndef PROCESS_TREE_H
#define PROCESS_TREE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// Children to leave out, with all their descendants.
struct excluded_children {
    const pid_t *ids;
    size_t count;
};

struct tree_size {
    size_t processes;
    uint64_t memory_bytes;  // resident, swapped out, or in page tables
};

/// Counts all descendants and their memory in one walk through /proc. It stops as soon as it has seen more than `processes_max`,
/// because the walk through a growing tree might otherwise never end.
struct tree_size tree_measure(size_t processes_max);

/// Sends a signal to each descendant. Returns how many got it, without zombies.
size_t tree_signal(int signal, struct excluded_children spared);

/// One round of killing: stops all, lists all, kills all. Call it again until no child is left.
///
/// Returns how many it found, including zombies: a process that ends during the walk passes its children to us unseen.
///
/// A walk can miss processes in a growing tree, because a fork that is in progress still succeeds after SIGSTOP. But each round
/// kills everything that it has listed, and a killed process cannot fork. So only children that were created during this round
/// remain for the next one. By then most of the tree was stopped.
size_t tree_kill_round(struct excluded_children spared);

#endif
