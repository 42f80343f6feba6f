import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetOperations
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
            let locks = try await settings.load().perform(ListLocks()).locks
            let head = ["lock", "token", "holder", "worker", "since", "until", "waiters"]
            try format.printTable(head, locks, empty: "no locks are held") { lock in
                [
                    lock.name, "\(lock.token)", lock.holder.isEmpty ? "-" : lock.holder, lock.worker ?? "-",
                    lock.acquiredAt, lock.live ? lock.until ?? "-" : "gone", "\(lock.waiters)",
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
        @Option(help: "The holder's token, from 'gaia lock list'. Without it, nothing is released.")
        var token: Int64?

        func run() async throws {
            Terminal.print("\(try await settings.load().perform(ReleaseLock(name, token: token)).summary)")
        }
    }
}
