import Foundation
import Glibc
import Testing

@testable import ProcessRunner

/// What programs can do to each other and to the worker.
@Suite("Isolation of programs", .timeLimit(.minutes(30)))
struct SeparationTests {
    /// What a program can do to another that runs at the same time, and to the process of this test.
    private func findings(_ user: ProgramUser) async throws -> Set<String> {
        let accounts = try ProgramAccounts(user)
        return try await ProcessRunner.with { runner in
            let mark = Tricks.mark()
            let isRunning = Signal()
            var victim = try Tricks.command("stay", mark)
            victim.environment = ["TOKEN": "secret"]
            victim.output = .stream { _ in isRunning.send() }
            victim.account = try accounts.next()
            let running = Task { [victim] in try await runner.run(victim) }
            await isRunning.wait()
            var spy = try Tricks.command("spy", mark)
            spy.account = try accounts.next()
            let report = try await runner.run(spy)
            running.cancel()
            #expect(try await running.value.cause == .cancelled, "it still ran")
            #expect(report.status == .exited(0), "\(report.errorText)")
            return Set(report.text.split(separator: "\n").map(String.init))
        }
    }

    @Test("Programs with different users cannot access each other", .enabled(if: Account.canChange))
    func separateUsers() async throws {
        #expect(try await findings(.separate) == ["process-tricks: nothing"])
    }

    @Test(
        "With Landlock, programs of one user cannot read or trace each other, nor signal each other from Linux 6.12 on",
        .enabled(if: ProcessIsolation.current >= .memory))
    func oneUser() async throws {
        let left = ProcessIsolation.current == .signals ? "nothing" : "signal"
        #expect(try await findings(Account.canChange ? .named("nobody") : .own) == ["process-tricks: \(left)"])
    }

    @Test(
        "A program with its own user id has none of root's groups, and can share files by the group nogroup",
        .enabled(if: Account.canChange))
    func identity() async throws {
        try await ProcessRunner.with { runner in
            var seen: Set<UInt32> = []
            for (sharesFiles, groups) in [(false, ""), (true, ",65534(nogroup)")] {
                let account = try #require(try ProgramAccounts(.separate).next(sharesFiles: sharesFiles))
                var command = try Tricks.command("/bin/sh", ["-c", "id | tr ' ' '\\n' | tail -n 1; id -u; umask"])
                command.environment = ["PATH": "/usr/bin:/bin"]
                command.account = account
                let lines = try await runner.run(command).text.split(separator: "\n")
                #expect(
                    lines == ["groups=\(account.groupID)\(groups)", "\(account.userID)", sharesFiles ? "0002" : "0022"])
                #expect(getpwuid(account.userID) == nil)
                seen.insert(account.userID)
            }
            #expect(seen.count == 2)
        }
    }

    @Test("A user id that is in use is not assigned again", .enabled(if: Account.canChange))
    func taken() async throws {
        let accounts = try ProgramAccounts(.ids(59_001...59_002))
        try await ProcessRunner.with { runner in
            let isRunning = Signal()
            var first = try Tricks.command("stay", Tricks.mark())
            first.output = .stream { _ in isRunning.send() }
            let account = try #require(try accounts.next())
            first.account = account
            let running = Task { [first] in try await runner.run(first) }
            await isRunning.wait()
            for _ in 0..<4 { #expect(try accounts.next()?.userID != account.userID) }
            running.cancel()
            _ = try await running.value
        }
    }

    @Test("The setting for the programs' user is parsed")
    func settings() {
        #expect(ProgramUser(setting: "separate") == .separate)
        #expect(ProgramUser(setting: "100000-165535") == .ids(100_000...165_535))
        #expect([ProgramUser(setting: ""), ProgramUser(setting: "root")] == [.own, .own])
        for name in ["nobody", "www-data", "0-5", "9-5", "5-4294967295", "5-6-7"] {
            #expect(ProgramUser(setting: name) == .named(name))
        }
    }

    @Test("Only ids that exist in the user namespace are used")
    func namespaces() throws {
        let container = IDMap(text: "         0     100000      65536\n")
        #expect(container.contains(40_000...59_999))
        #expect(!container.contains(60_000...65_536))
        #expect(!IDMap(text: "0 1000 1\n1 100000 65535\n").contains(0...5), "in two ranges")
        #expect(!IDMap(text: "").contains(1...1))
    }
}
