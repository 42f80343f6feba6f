import FeatureTestKit
import FleetTestKit
import Foundation
import Testing

/// Walks all commands of a program, so that a new one cannot be forgotten.
@Suite("All commands look alike", .wholeProduct, .timeLimit(.minutes(30)))
struct CommandStyleTests {
    private struct Command: Decodable {
        struct Argument: Decodable {
            struct Name: Decodable { let name: String }

            let kind: String
            let preferredName: Name?
            let valueName, abstract: String?

            var name: String { preferredName?.name ?? valueName ?? "" }
        }

        let commandName: String
        let superCommands: [String]?
        let abstract: String?
        let arguments: [Argument]?
        let subcommands: [Command]?

        var path: String { ((superCommands ?? []) + [commandName]).joined(separator: " ") }
        var all: [Command] { [self] + (subcommands ?? []).filter { $0.commandName != "help" }.flatMap(\.all) }
    }

    private static func commands() async throws -> [Command] {
        struct Dump: Decodable { let command: Command }
        var commands: [Command] = []
        for program in [try Program.gaia, try Program.lab] {
            let run = try await Program.run(program, ["--experimental-dump-help"])
            commands += try JSONDecoder().decode(Dump.self, from: Data(run.output.utf8)).command.all
        }
        return commands
    }

    @Test("Commands use the same verbs, every list has --json, and every duration has a unit")
    func rules() async throws {
        let synonyms = ["put", "create", "new", "register", "update", "edit", "get", "ls", "delete", "rm", "destroy"]
        let units = ["ms", "milliseconds", "seconds", "minutes", "days", "time"]
        let times = ["for", "timeout", "delay", "deadline", "interval", "within", "expires", "ttl"]
        let commands = try await Self.commands()
        #expect(commands.count > 60)
        for command in commands {
            // These two copy a file in one direction, as in sftp. They do not show or set a record.
            let isTransfer = ["gaia file get", "gaia file put"].contains(command.path)
            #expect(
                isTransfer || !synonyms.contains(command.commandName),
                "\(command.path): use add, set, list, show or remove")
            let arguments = command.arguments ?? []
            let isLeaf = (command.subcommands ?? []).isEmpty
            if isLeaf, ["list", "show"].contains(command.commandName) || command.abstract?.hasPrefix("List ") == true {
                #expect(arguments.contains { $0.kind == "flag" && $0.name == "json" }, "\(command.path) needs --json")
            }
            for option in arguments where option.kind == "option" && option.valueName != "duration" {
                // An option such as --expires-at is a point in time, and not a duration.
                if option.name.hasSuffix("-at") { continue }
                let help = option.abstract?.lowercased() ?? ""
                let isTime =
                    times.contains(option.name) || units.contains(option.valueName ?? "")
                    || option.name.split(separator: "-").contains { units.contains(String($0)) }
                    || help.contains(/(in|how many) (milliseconds|seconds|minutes|hours|days)/)
                #expect(!isTime, "\(command.path) --\(option.name): declare it with @Option(duration:)")
            }
        }
    }

    @Test("The help lists every command in a small group")
    func groups() async throws {
        let help = try await Program.run(try Program.gaia, ["help"]).output
        #expect(!help.contains("\nSUBCOMMANDS:"), "\(help)")
        let groups = help.components(separatedBy: " SUBCOMMANDS:\n").dropFirst()
        #expect(groups.count > 5, "\(help)")
        for group in groups {
            let lines = group.components(separatedBy: "\n\n")[0].split(separator: "\n")
            #expect((1...8).contains(lines.count { !$0.hasPrefix("   ") }), "\(group)")
        }
    }
}
