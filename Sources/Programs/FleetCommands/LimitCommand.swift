import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import Foundation

/// A number, or `none` to remove that part of a limit.
struct LimitNumber: ExpressibleByArgument {
    /// Zero means `none`.
    let value: Double

    init?(argument: String) {
        if argument == "none" {
            value = 0
        } else if let number = Double(argument), number > 0, number.isFinite {
            value = number
        } else {
            return nil
        }
    }
}

/// Also takes `50/s`, as `gaia token` writes a rate.
private func limitRate(_ text: String) throws -> LimitNumber {
    guard let rate = LimitNumber(argument: text.hasSuffix("/s") ? String(text.dropLast(2)) : text) else {
        throw ValidationError("write a number above 0 for each second, such as 50, 50/s or 0.5 (30 a minute); or none.")
    }
    return rate
}

/// `gaia limit list`, `set`, `remove`, `close` and `open`
struct LimitCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "limit", abstract: "Show and change the limits that the whole fleet shares.",
        discussion: """
            The name says what is limited:

              subsystem.SUBSYSTEM        the jobs of a subsystem
              type.TYPE                  the jobs of a type
              subject.SUBSYSTEM.SUBJECT  the jobs of one subject
              api.all, api.host.HOST     HTTP calls
              network.bytes, network.connections, network.host.HOST
              any other name             handlers that ask for it

            A name that ends in .* is a pattern. It applies to each matching name separately: api.host.* limits each host on its \
            own. An exact name overrides patterns, and a longer pattern overrides a shorter one. Changes take effect within a \
            second.
            """,
        subcommands: [List.self, Set.self, Remove.self, Close.self, Open.self])

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List limits, with their current use and closed names.",
            discussion: """
                Limits come first, then the names in use that match a pattern. CONCURRENCY is how many jobs or calls can run at once. \
                HELD is how many run now, SHORT how many more permits the workers need, WAITING how many jobs wait in the \
                backlog (counted up to 100,000), and USED/S the current use in units per second.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(ListLimits())
            let limits = answer.limits
            defer {
                if answer.truncated {
                    Terminal.error("gaia: only the first \(Terminal.grouped(limits.count)) limits are shown")
                }
            }
            let head = [
                "limit", "rate/s", "burst", "concurrency", "held", "short", "waiting", "used/s", "closed until", "why",
            ]
            try format.printTable(head, limits, empty: "there are no limits; to set one: gaia limit set") { limit in
                [
                    limit.name + (limit.pattern.map { " (by \($0))" } ?? ""),
                    limit.rate.map(Self.number) ?? "-", limit.burst.map(Self.number) ?? "-",
                    limit.concurrency.map { "\($0)" } ?? "-", "\(limit.held)", "\(limit.short)",
                    Terminal.grouped(limit.waiting), Self.number(limit.usedPerSecond), limit.closedUntil ?? "-",
                    limit.reason ?? "-",
                ]
            }
            for limit in limits where !format.json {
                if let warning = limit.warning { Terminal.print("warning: \(limit.name) has \(warning)") }
            }
        }

        static func number(_ value: Double) -> String {
            value >= 100 || value == value.rounded()
                ? Terminal.grouped(Int(value.rounded())) : String(format: "%.2f", value)
        }
    }

    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Add or change a limit.",
            discussion: """
                Options that you leave out keep their values. The unit depends on the name: jobs for subsystem.…, type.… and \
                subject.…, calls for api.…, bytes for network.bytes. For all names: gaia limit --help

                  gaia limit set subsystem.video --concurrency 8
                  gaia limit set type.mail.send.v1 --rate 50
                  gaia limit set 'subject.video.*' --concurrency 2
                  gaia limit set 'api.host.*' --rate 10 --concurrency 4
                  gaia limit set network.bytes --rate 10000000
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A name, or a pattern that ends in .*")
        var name: String
        @Option(help: "Units per second, such as 50 or 50/s; 'none' removes the rate.", transform: limitRate)
        var rate: LimitNumber?
        @Option(help: "The largest burst in units; default: what a new rate allows in 0.1 s.")
        var burst: Double?
        @Option(help: "How many jobs or calls can run at once; 'none' removes this limit.")
        var concurrency: LimitNumber?

        func validate() throws {
            if rate == nil, burst == nil, concurrency == nil {
                throw ValidationError("give --rate, --burst or --concurrency")
            }
            if let burst, !(burst > 0 && burst.isFinite) { throw ValidationError("--burst must be greater than 0") }
            if let concurrency, concurrency.value != concurrency.value.rounded() || concurrency.value > 1_000_000 {
                throw ValidationError("--concurrency must be a whole number up to 1,000,000")
            }
        }

        func run() async throws {
            let limit = try await settings.load().perform(
                SetLimit(name, rate: rate?.value, burst: burst, concurrency: concurrency.map { Int($0.value) }))
            let parts = [
                limit.rate.map { "\(List.number($0)) per second, burst \(List.number(limit.burst ?? 0))" },
                limit.concurrency.map { "\(Terminal.grouped($0)) at once" },
            ].compactMap(\.self)
            Terminal.print("\(name): \(parts.joined(separator: "; "))")
            if let warning = limit.warning { Terminal.print("warning: it has \(warning)") }
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove",
            abstract: "Remove a limit.", discussion: "Exit status 66 if there is no such limit.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The name or pattern, as it was set.")
        var name: String

        func run() async throws {
            _ = try await settings.load().perform(RemoveLimit(name))
            Terminal.print("the limit \(name) was removed")
        }
    }

    struct Close: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "close", abstract: "Stop all use of a name for a while, such as calls to a host.",
            discussion: """
                Jobs do the same when a host answers with Retry-After. Running calls finish. Jobs that need the name \
                wait until it opens again, and do not lose an attempt. A name that is already closed for longer stays \
                closed for that time.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A name, or a pattern that ends in .* for all matching names.")
        var name: String
        @Option(
            name: .customLong("for"), duration: "How long; at most a day.", in: .milliseconds(1) ... .seconds(86_400))
        var length: Duration
        @Option(help: "The reason; gaia limit list shows it.")
        var reason: String?

        func run() async throws {
            let until = try await settings.load().perform(CloseLimit(name, for: length, reason: reason)).until
            Terminal.print(until.map { "\(name) is closed until \($0)" } ?? "\(name) is already open again")
        }
    }

    struct Open: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "open",
            abstract: "Open a closed name again.", discussion: "Exit status 66 if it is not closed.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The name or pattern, as it was closed.")
        var name: String

        func run() async throws {
            _ = try await settings.load().perform(OpenLimit(name))
            Terminal.print("\(name) is open")
        }
    }
}
