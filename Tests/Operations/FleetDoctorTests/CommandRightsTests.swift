import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import SessionsFeature
import TestSupport
import Testing

import struct FleetHost.Features

/// Runs the commands in the table of `docs/reference/roles.md`.
@Suite("Commands and roles", .wholeProduct, .timeLimit(.minutes(30)))
struct CommandRightsTests {
    /// A command of the table, and the roles that can run it.
    private struct Row {
        let command: String
        let roles: [(name: String, mayRun: Bool)]
    }

    private static func page() throws -> String {
        try String(contentsOfFile: "\(Program.root)/docs/reference/roles.md", encoding: .utf8)
    }

    private static func rows() throws -> [Row] {
        let lines = try page().split(separator: "\n").filter { $0.hasPrefix("|") }.map { line in
            line.split(separator: "|").map { $0.trimmingCharacters(in: .whitespaces) }
        }
        let names = try #require(lines.first).dropFirst()
        let deleted = try DocumentedFeatures().deleted
        var rows: [Row] = []
        for cells in lines.dropFirst(2) {
            let marks = Array(cells.dropFirst())
            try #require(marks.count == names.count && Set(marks).isSubset(of: ["yes", "–"]), "\(cells)")
            let roles = zip(names, marks).map { (name: $0, mayRun: $1 == "yes") }
            let commands = cells[0].components(separatedBy: ", ").map { $0.trimmingCharacters(in: ["`"]) }
            for command in commands where !deleted.contains(where: { command.hasPrefix("gaia \($0) ") }) {
                rows.append(Row(command: command, roles: roles))
            }
        }
        return rows
    }

    @Test("The page lists every command")
    func complete() async throws {
        struct Command: Decodable {
            let commandName: String
            let subcommands: [Command]?

            /// All commands except `help`.
            var leaves: [String] {
                let below = (subcommands ?? []).filter { $0.commandName != "help" }.flatMap(\.leaves)
                return below.isEmpty ? [commandName] : below.map { "\(commandName) \($0)" }
            }
        }
        struct Dump: Decodable { let command: Command }
        let run = try await Program.run(try Program.gaia, ["--experimental-dump-help"])
        let commands = try JSONDecoder().decode(Dump.self, from: Data(run.output.utf8)).command.leaves
        #expect(commands.count > 30)
        let page = try Self.page()
        let documented = try DocumentedFeatures().names
        let added = Features.standard.all.filter { !documented.contains($0.name) }.flatMap(\.commands)
        for command in commands where !added.contains(where: { "\(command) ".hasPrefix("gaia \($0._commandName) ") }) {
            // The page has one entry for a group of commands that need no role.
            let group = command.split(separator: " ").prefix(2).joined(separator: " ")
            let isNamed = ["`\(command)`", "`\(command) ", "`\(group)`"].contains { page.contains($0) }
            #expect(isNamed, "\(command)")
        }
    }

    @Test("Each role can run the commands in the table; errors for others name the needed role", .long)
    func table() async throws {
        let rows = try Self.rows()
        try await Bench.use { bench in
            for (index, role) in try #require(rows.first).roles.enumerated() {
                for row in rows {
                    let mayRun = row.roles[index].mayRun
                    // A command can time out before a slow server has refused it.
                    try await withRisingLimit(from: .seconds(3), until: "the server to refuse") { limit in
                        let (status, output) = try await bench.run(
                            row.command, as: role.name, mayRun: mayRun, givesUpAfter: limit)
                        let what: Comment = "\(row.command) as \(role.name) ended with \(status): \(output)"
                        if mayRun {
                            #expect(Bench.isDone(row.command, status), what)
                        } else {
                            // Or the role has no user on that server.
                            let isExplained =
                                output.contains("docs/reference/roles.md") || output.contains("is configured: set")
                            if !status.isSuccess, !isExplained, limit < .seconds(20) { return false }
                            #expect(!status.isSuccess && isExplained, what)
                        }
                        return true
                    }
                }
            }
            let erasure = try await bench.run("gaia forget somebody", as: "operator", mayRun: true)
            #expect(erasure.status.isSuccess, "\(erasure.output)")
            // These commands need two roles at once. The page lists them below the table.
            for command in ["gaia subsystem add shop", "gaia subsystem remove shop"] {
                let run = try await bench.run(command, as: "admin", ofLedger: "operator", mayRun: true)
                #expect(run.status.isSuccess, "\(command): \(run.output)")
            }
        }
    }
}

/// A fleet with all kinds of jobs, to run commands on with the permissions of a role.
private struct Bench {
    let roles: LedgerRoles
    let guarded: RestrictedUsers
    let fleet: TestFleet
    let target: HTTPTarget
    /// What the target answers.
    let answer: ObservedValue<Int>

    static func use(_ body: (Bench) async throws -> Void) async throws {
        let answer = ObservedValue(200)
        try await HTTPTarget.use { _ in
            answer.value
        } _: { target in
            try await LedgerRoles.use { roles in
                try await RestrictedUsers.use(
                    roles.place,
                    subsystems: Features.standard.subsystems
                ) { guarded in
                    try await guarded.importing(guarded.definitions.topology)
                    try await TestFleet.use(roles.place, workers: 0) { fleet in
                        try await fleet.store.putLesson("nightly", isClosed: false)
                        try await ProgramGroup.use(environment: roles.place.environment) { programs in
                            _ = try await programs.serve("dispatcher", "dispatcher")
                            _ = try await programs.serve("worker", "worker", ["GAIA_WORKER_SUBSYSTEMS": "api,gaia"])
                            try await body(
                                Bench(roles: roles, guarded: guarded, fleet: fleet, target: target, answer: answer))
                        }
                    }
                }
            }
        }
    }

    /// Whether the command had the permissions it needs. Some commands find nothing to work on here.
    static func isDone(_ command: String, _ status: ChildProcess.ExitStatus) -> Bool {
        if ["gaia job resolve", "gaia job run-now", "gaia job reschedule", "gaia job wake", "gaia backlog skip"]
            .contains(
                where: command.hasPrefix)
        {
            return status == .exited(65)
        }
        if command.hasPrefix("gaia bulk continue") || command.hasPrefix("gaia bulk stop") {
            return status == .exited(65)
        }
        if ["gaia service remove", "gaia root set", "gaia root remove", "gaia results retry", "gaia results drop"]
            .contains(where: command.hasPrefix)
        {
            return status == .exited(66)
        }
        if command.hasPrefix("gaia lock release") || command.hasPrefix("gaia memory model remove") {
            return status == .exited(66)
        }
        if command.hasPrefix("gaia session"), command.contains("NAME") || command.hasSuffix("TEXT") {
            return status == .exited(66)
        }
        // This deployment has errors, because the fleet runs as a superuser.
        if command == "gaia doctor" { return [.exited(0), .exited(1)].contains(status) }
        return status.isSuccess
    }

    func run(
        _ command: String, as role: String, ofLedger part: String? = nil, mayRun: Bool,
        givesUpAfter limit: Duration = .seconds(3)
    ) async throws -> (status: ChildProcess.ExitStatus, output: String) {
        var words: [String] = []
        for word in command.split(separator: " ").dropFirst() { words.append(try await filled(String(word), command)) }
        var environment = try environment(role, part ?? role)
        // Only a command that must fail has to give up.
        if !mayRun { environment["GAIA_START_WAIT_MS"] = "\(limit.components.seconds * 1_000)" }
        if command == "gaia web" { environment["GAIA_HTTP_LISTEN"] = "127.0.0.1:0" }
        // HAProxy cannot choose a free port, so it gets a loopback address of its own.
        environment["GAIA_GATEWAY_LISTEN"] = "127.1.\(Int.random(in: 0...255)).\(Int.random(in: 1...254)):18000"
        guard ["gaia worker", "gaia dispatcher", "gaia web", "gaia gateway"].contains(command) else {
            return try await Program.run(try Program.gaia, words, environment: environment, within: testTimeout)
        }
        // These commands run until they are stopped, so stop them once they are ready.
        let child = try Program.start(try Program.gaia, words, environment: environment)
        if mayRun { #expect(try await child.awaitOutput(containing: " serves", within: testTimeout)) }
        let status = mayRun ? try await child.stop(grace: testTimeout) : await child.exitStatus(within: testTimeout)
        if status == nil { try child.signal(SIGKILL) }
        return (try #require(status, "\(command) as \(role) goes on: \(child.capturedOutput)"), child.capturedOutput)
    }

    /// The settings of a role. A server on which it has no user is left out.
    private func environment(_ role: String, _ part: String) throws -> [String: String] {
        var environment = [
            "GAIA_API_ALLOW": "127.0.0.1"
        ]
        if let user = RestrictedUsers.Role(rawValue: role) {
            environment["GAIA_AMQP_URL"] = try guarded.url(user) + "?connection_timeout=240000"
        }
        if let part = LedgerRoles.Part(rawValue: part) {
            environment["GAIA_DATABASE_URL"] = try roles.url(part) + "?connect_timeout=240"
        }
        return environment
    }

    // MARK: Test data

    private func filled(_ word: String, _ command: String) async throws -> String {
        switch word {
        case "TYPE": return "gaia.noop.v1"
        case "NAME" where command.hasPrefix("gaia cron show"):
            try await fleet.store.put(
                CronSchedule(name: "shown", expression: CronExpression("@yearly"), type: "gaia.noop.v1", payload: "{}"))
            return "shown"
        case "NAME" where command.hasPrefix("gaia token device"):
            try await fleet.store.addToken("kim", secret: "a secret", grants: [.view])
            return "kim"
        case "NAME": return "nightly"
        case "JOB" where command.hasPrefix("gaia job signal"): return try await waitingJob()
        case "JOB": return command.hasPrefix("gaia job cancel") ? try await waitingJob() : try await discardedJob()
        case "RUN": return try await waitingRun(isCancelled: command.hasPrefix("gaia run retry"))
        case "ACTION":
            return try await fleet.store.addBulkAction(
                .drop, on: JobFilter(key: discardedJob()), by: "test", within: testTimeout)
        case "MESSAGE": return try await deadMessage()
        default: return word
        }
    }

    private func call(_ key: String) -> Job {
        Job(type: "api.request.v1", key: key, payload: Array(#"{"url":"\#(target.url)"}"#.utf8), replyTo: "reply")
    }

    private func waitingJob() async throws -> String {
        let key = "waiting-\(UUID().uuidString)"
        let run = try await Program.run(
            try Program.gaia, ["enqueue", "--type", "gaia.noop.v1", "--key", key, "--delay", "1h"],
            environment: roles.place.environment)
        #expect(run.status == .exited(0), "\(run.output)")
        return key
    }

    private func waitingRun(isCancelled: Bool) async throws -> String {
        var job = Job(type: "gaia.noop.v1", key: "run-\(UUID().uuidString)", payload: Array("{}".utf8))
        job.run = job.key
        _ = try await fleet.store.schedule([JobDocument(job: job, payload: "{}", delay: .seconds(3_600))])
        if isCancelled { _ = try await fleet.store.cancelRun(job.key, reason: "to retry it") }
        return job.key
    }

    /// Creates a job that is discarded and succeeds if it is retried.
    private func discardedJob() async throws -> String {
        let key = "discarded-\(UUID().uuidString)"
        answer.update { $0 = 404 }
        try await fleet.enqueue([call(key)])
        #expect(try await fleet.mailbox.reply(key).outcome == "discarded")
        answer.update { $0 = 200 }
        return key
    }

    /// Creates a valid job that was dead-lettered by the broker.
    private func deadMessage() async throws -> String {
        let key = "dead-\(UUID().uuidString)"
        var message = call(key).message()
        message.exchange = FleetBroker.deadExchange
        try await fleet.publish([message])
        return key
    }
}
