import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// An operator pastes a suggested command into a shell. It contains names that a user has chosen.
@Suite("Pasting a suggested command", .wholeProduct, .timeLimit(.minutes(30)))
struct PastedAdviceTests {
    /// A valid name for a key, a step and a signal. If a shell runs a part of it, the output changes.
    private static let hostile = "-7$(echo a)`echo b` '\u{301}$(echo c)'\"!! ~ * \\"

    /// Runs the commands in each shell, with a `gaia` that prints its arguments.
    private func paste(_ commands: [(text: String, arguments: [String])]) async throws {
        let stub = #"gaia() { printf '<%s>' "$@"; echo; }"#
        let script = ([stub] + commands.map { $0.text }).joined(separator: "\n")
        let expected = commands.map { command in command.arguments.map { "<\($0)>" }.joined() + "\n" }.joined()
        // A terminal's bash also expands `!`.
        for (shell, options) in [("/bin/sh", ""), ("/bin/bash", "set -H -o history\n")] {
            let output = try await Program.run(shell, ["-c", options + script], environment: ["LC_ALL": "C"]).output
            #expect(output == expected, "\(shell): \(script)")
        }
    }

    /// The whole line of `text` that begins with `start`.
    private func command(_ start: String, in text: String) throws -> String {
        String(try #require(text.split(separator: "\n").first { $0.drop { $0 == " " }.hasPrefix(start) }, "\(text)"))
    }

    @Test("Each value arrives as one argument, also after it was escaped for the terminal")
    func values() async throws {
        var commands: [(text: String, arguments: [String])] = []
        for value in [
            Self.hostile, "", "plain", "a b", "a;echo b", "$HOME", "~", "*", "{a,b}", "#", "!!", "a.", "é🙂", "--help",
            "a\necho b", "%s\u{1B}[8m'\u{202E}1", "-\u{9B}",
        ] {
            let isDashed = value.hasPrefix("-")
            let option: PrintableText = "\(shell: "gaia retry --from \(value)")"
            commands.append(
                (option.description, isDashed ? ["retry", "--from=\(value)"] : ["retry", "--from", value]))
            let argument: PrintableText = "\(shell: "gaia signal \(value) NAME --payload JSON")"
            let words = isDashed ? ["--payload", "JSON", "--", value, "NAME"] : [value, "NAME", "--payload", "JSON"]
            commands.append((argument.description, ["signal"] + words))
        }
        try await paste(commands)
    }

    @Test("The advice of gaia job explain and of the ledger names the job and its step, and runs nothing else")
    func advice() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 0) { fleet in
            let (name, store) = (Self.hostile, fleet.store)
            try await store.playAttempt("plain\(name)", [:], then: .broken)
            try await store.playAttempt("steps\(name)", [name: .result("1")], then: .broken)
            try await store.playAttempt("unsure\(name)", [name: .start()], then: .unsure)
            try await store.playAttempt("asleep\(name)", [name: .sleep(.seconds(86_400))], then: .suspend)
            try await store.playAttempt("open\(name)", [name: .signal(name, within: nil)], then: .suspend)

            // The command that prints the advice, the job's key, and the arguments that the advice must have.
            let cases: [([String], String, [String])] = [
                (["explain"], "plain", ["job", "retry", "JOB"]),
                (["explain"], "steps", ["job", "retry", "JOB"]),
                (["explain"], "asleep", ["job", "run-now", "JOB"]),
                (["explain"], "open", ["job", "signal", "JOB", "--", name]),
                (
                    ["explain"], "unsure",
                    ["job", "resolve", "JOB", "--step=\(name)", "--as", "succeeded"]
                ),
                (["explain"], "unsure", ["job", "retry", "JOB", "--repeat=\(name)", "--yes"]),
                (
                    ["resolve", "--as", "succeeded"], "unsure",
                    ["job", "resolve", "JOB", "--step=\(name)", "--as", "succeeded"]
                ),
                (["run-now"], "open", ["job", "signal", "JOB", "--", name]),
            ]
            var commands: [(text: String, arguments: [String])] = []
            for (asking, key, arguments) in cases {
                let job = "test/\(key)\(name)"
                let output = try await Program.run(
                    try Program.gaia, ["job"] + asking + [job], environment: fleet.place.environment
                ).output
                let text = try command("gaia \(arguments[0]) \(arguments[1]) ", in: output)
                commands.append((text, arguments.map { $0 == "JOB" ? job : $0 }))
            }
            try await paste(commands)
        }
    }
}
