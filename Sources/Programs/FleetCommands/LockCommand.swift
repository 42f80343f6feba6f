import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetStore

/// `gaia lock list` and `gaia lock release`
struct LockCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "lock", abstract: "List the fleet's locks, or release one.",
        subcommands: [List.self, Release.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the held locks and the number of waiters for each.",
            discussion: """
                UNTIL is when the holder's lease ends unless it is renewed. For a job, that is the lease of its worker. 'gone' \
                means that the holder has died; the next request gets the lock.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let locks = try await settings.withLedger("gaia lock list") { try await $0.locks() }
            let head = ["lock", "token", "holder", "worker", "since", "until", "waiters"]
            try format.printTable(head, locks, empty: "no locks are held") { lock in
                [
                    lock.name, "\(lock.token)", lock.holder.isEmpty ? "-" : lock.holder, lock.worker ?? "-",
                    lock.acquiredAt, lock.isLive ? lock.until ?? "-" : "gone", "\(lock.waiters)",
                ]
            }
            if !format.json, locks.count == FleetStore.locksListedMax {
                Terminal.error("gaia: only the first \(Terminal.grouped(locks.count)) locks are shown")
            }
        }
    }

    struct Release: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "release", abstract: "Take a lock away from its holder.",
            discussion: """
                The next waiter gets the lock at once. The old holder is not notified. Its token becomes invalid, so its guarded \
                writes fail, but anything that it does without checking the token continues. The command waits for a guarded \
                write that is in progress. Exit status 66 if the lock is not held, or not with the given token.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lock's name.")
        var name: String
        @Option(help: "Release the lock only if it has this token; 'gaia lock list' shows it.")
        var token: Int64?

        func run() async throws {
            let taken = try await settings.withLedger("gaia lock release") { [name, token] store in
                try await store.recordCommand("release lock", on: name) {
                    if let taken = try await store.forceLock(name, token: token) { return taken }
                    guard let held = try await store.locks(named: name).first else {
                        throw ProcessFailure(.notFound, "the lock '\(name)' is not held; to see all: gaia lock list")
                    }
                    throw ProcessFailure(
                        .notFound,
                        "the lock '\(name)' has another token: \(held.holder) holds it with token \(held.token)"
                    )
                }
            }
            let worker = taken.worker.map { " on \($0)" } ?? ""
            Terminal.print("taken from \(taken.holder)\(worker): token \(taken.token), held since \(taken.acquiredAt)")
            if let heir = taken.newHolder, let token = taken.newToken {
                Terminal.print("now held by \(heir): token \(token)")
            } else {
                Terminal.print("now free")
            }
        }
    }
}
