import FleetModel
import Foundation
import Outbound
import ProcessSubsystem
import RootedFiles
import Roots
import TestSupport
import Testing

/// Changes the settings to one command with the name `c`.
private func command(_ entry: String) -> (inout ProcessSettings) throws -> Void {
    { $0.commands = try CommandDefinition.list(json: #"{"c": {\#(entry)}}"#) }
}

@Suite("Commands", .timeLimit(.minutes(30)))
struct CommandTests {
    private static let echo = #"""
        "run": ["/usr/bin/printf", "<%s>", "{t}", "--size={n}x{n}", "{mode}", "{x}", "{other}"],
        "values": {"t": "text", "n": "integer", "x": "number", "mode": ["-r", "plain"]}
        """#

    private static func job(_ changed: [String: JSONValue] = [:]) -> String {
        let values: [String: JSONValue] = [
            "t": .string("a b"), "n": .number(-3), "x": .number(1.5), "mode": .string("-r"),
        ]
        return JSONValue.object(["command": .string("c"), "values": .object(values.merging(changed) { $1 })]).text()
    }

    @Test("Each value fills its places, and stays within its argument")
    func values() async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(Self.job(["t": .string("a {n} $(id) -b")]), command(Self.echo))
            #expect(output.stdout.text == "<a {n} $(id) -b><--size=-3x-3><-r><1.5><{other}>")
        }
    }

    @Test("A value cannot become an option, a file or code")
    func refusedValues() async throws {
        let texts = [
            "--compress-program=sh", "-", " -o", "-\u{301}o", "+x", "", " ", "@args", "f=@a", "|sh", "/etc/passwd",
            "~/a",
            "a/../../b", "FILE:///a", "of=a", "a\nb", "a\0",
        ]
        var cases: [[String: JSONValue]] = texts.map { ["t": .string($0)] }
        cases += [["n": .string("1 -o")], ["n": .number(1.5)], ["x": .number(-1)], ["x": .string("nan")]]
        cases += [["mode": .string("-o")], ["other": .string("a")], ["t": .number(1.1)]]
        try await ProcessFixture.use { fixture in
            let others = [
                #"{"command":"c"}"#, Self.job().replacing(#"{"command""#, with: #"{"arguments":["-o"],"command""#),
            ]
            for job in cases.map(Self.job) + others {
                let failure = try await fixture.failure(job, command(Self.echo))
                #expect((failure.kind, failure.code) == (.permanent, "process.value"), "\(job)")
            }
            #expect(try await fixture.failure(#"{"command":"ls"}"#).code == "process.not-allowed")
        }
    }

    @Test(
        "An entry that is unsafe or has no effect is refused",
        arguments: [
            (#""run": ["sort"]"#, "absolute path"), (#""run": ["/nowhere"]"#, "does not exist"),
            (#""run": ["/usr/bin/sort", "-{t}"], "values": {"t": "text"}"#, "name of an option"),
            (#""run": ["/bin/sh", "-e", "-c", "echo {t}"], "values": {"t": "text"}"#, "inside a script"),
            (#""run": ["/usr/bin/sort"], "values": {"t": "text"}"#, "is not used"),
            (#""run": ["/usr/bin/sort", "{t}"], "values": {"t": "output"}, "read": ["data"]"#, "'c.write' must list"),
            (#""run": ["/usr/bin/sort"], "read": ["other"]"#, "no root 'other'"),
            (#""run": ["/usr/bin/sort"], "paths": ["/"]"#, "could read"),
        ])
    func refusedEntries(_ entry: String, _ words: String) async throws {
        try await ProcessFixture.use { fixture in
            do {
                _ = try await fixture.run(#"{"command":"c"}"#, command(entry))
                Issue.record("it was accepted")
            } catch let error as InvalidSetting {
                #expect(error.description.contains(words))
            }
        }
    }

    @Test("A program reads its inputs, and its outputs appear together when it has succeeded")
    func files() async throws {
        try await ProcessFixture.use { fixture in
            let text = (0..<30_000).map { "\(100_000 + $0)\n" }
            try text.reversed().joined().write(toFile: "\(fixture.directory)/-in", atomically: false, encoding: .utf8)
            let sort =
                #""run": ["/usr/bin/sort", "-S1k", "-o", "{b}", "{a}"], "values": {"a": "input", "b": "output"}, "write": ["data"]"#
            let job = #"{"command":"c","inputs":{"a":"data:-in"},"outputs":{"b":"data:new/out"}}"#
            let output = try await fixture.run(job, command(sort))
            #expect(output.outputs?["b"]?.path == "data:new/out" && output.outputs?["b"]?.bytes == 210_000)
            #expect(try String(contentsOfFile: "\(fixture.directory)/new/out", encoding: .utf8) == text.joined())

            let outputs = #","outputs":{"a":"data:new/a","b":"data:new/b"}"#
            for (script, code) in [
                ("exit 1", "process.exit-1"), (":", "process.no-output"),
                ("ln -s /etc/passwd {b}", "process.no-output"),
                ("mkfifo {b}", "process.no-output"),
            ] {
                #expect(
                    try await fixture.failure(shell("echo >{a}; \(script) # {b}", outputs)).code == code, "\(script)")
            }
            #expect(try FileManager.default.contentsOfDirectory(atPath: "\(fixture.directory)/new") == ["out"])
            let reader = command(#""run": ["/usr/bin/true"], "read": ["data"]"#)
            let refused = try await fixture.failure(#"{"command":"c","stdout_file":"data:-in"}"#, reader)
            #expect(refused.code == "process.not-allowed")
        }
    }

    @Test("A credential reaches only its command. Results, errors and logs lose it, and files keep it")
    func credentials() async throws {
        let entry = #"{"gh": {"kind": "variable", "name": "GH_TOKEN", "env": "GAIA_SECRET_GH", "commands": ["c"]}}"#
        let store = try CredentialStore(
            try SettingEntry.entries(json: entry).map { try CredentialDefinition($0) }, proxy: nil, caFile: nil
        ) { _ in "hunter2-and-more" }
        let printing = command(#""run": ["/bin/sh", "-c", "echo \"a $GH_TOKEN\"; echo fine >&2"], "write": ["data"]"#)
        func job(_ more: String = "") -> String { #"{"command":"c","credentials":["gh"]\#(more)}"# }
        try await ProcessFixture.use { fixture in
            for more in ["", #","output_bytes":6"#] {
                let output = try await fixture.run(job(more), credentials: store, printing)
                #expect(
                    output.stdout.text == nil && output.withheld == ["stdout.text"] && output.stderr.text == "fine\n")
                #expect(fixture.log.take().sorted() == ["stderr fine", "stdout a [secret]"])
            }
            let failure = try await fixture.failure(
                job(#","expected_exit":[1],"stderr_file":"data:err","output_bytes":6"#), credentials: store, printing)
            #expect(failure.message == "the program exited with status 0: a [secret]")
            _ = try await fixture.run(job(#","stdout_file":"data:out""#), credentials: store, printing)
            #expect(try String(contentsOfFile: "\(fixture.directory)/out", encoding: .utf8) == "a hunter2-and-more\n")
            #expect(try await fixture.run(#"{"command":"c"}"#, credentials: store, printing).stdout.text == "a \n")
            let other = try await fixture.failure(#"{"command":"env","credentials":["gh"]}"#, credentials: store)
            #expect(other.code == "credential.not-allowed")

            let free = #""run": ["/usr/bin/env"], "free_arguments": "true""#
            await #expect(throws: InvalidSetting.self) {
                try await fixture.run(job(), credentials: store, command(free))
            }
            // Python would import a module that the job has put into its working directory.
            let inside = job(#","directory":"data:work""#)
            #expect(try await fixture.failure(inside, credentials: store, printing).code == "process.value")
            let roaming = #""run": ["/usr/bin/pwd"], "write": ["data"], "free_directory": "true""#
            await #expect(throws: InvalidSetting.self) {
                try await fixture.run(inside, credentials: store, command(roaming))
            }
            let revealing = command(roaming + #", "reveals_credentials": "true""#)
            #expect(
                try await fixture.run(inside, credentials: store, revealing).stdout.text?.hasSuffix("/work\n") == true)
            let chosen = command(free + #", "reveals_credentials": "true""#)
            #expect(try await fixture.run(job(), credentials: store, chosen).withheld == ["stdout.text"])
        }
        await store.close()
    }

    @Test("A notice names a credential that is bound to an unknown command")
    func unknownCommand() async throws {
        let entry =
            #"{"gh": {"kind": "variable", "name": "GH_TOKEN", "env": "GAIA_SECRET_GH", "commands": ["push", "psuh"]}}"#
        let store = try CredentialStore(
            try SettingEntry.entries(json: entry).map { try CredentialDefinition($0) }, proxy: nil, caFile: nil
        ) { _ in "hunter2-and-more" }
        var settings = ProcessSettings()
        settings.commands = try CommandDefinition.list(json: #"{"push": {"run": ["/usr/bin/true"]}}"#)
        let threads = FileThreads(named: "test", count: 1)
        let subsystem = try ProcessSubsystem(settings, roots: try Roots([], threads: threads), credentials: store)
        #expect(subsystem.notices.count { $0.hasPrefix("worker.credentials.gh names the command 'psuh'") } == 1)
        #expect(subsystem.credentialsWithoutCommand.count == 1)
        await subsystem.close()
        await threads.close()
        await store.close()
    }

    @Test("Without Landlock, a worker runs programs only if a setting says so")
    func withoutLandlock() async throws {
        try await ProcessFixture.use { fixture in
            await #expect(throws: InvalidSetting.self) { try await fixture.run(shell("true")) { $0.isolation = .none } }
            _ = try await fixture.run(shell("ls /")) { ($0.isolation, $0.requiresLandlock) = (.none, false) }
        }
    }
}
