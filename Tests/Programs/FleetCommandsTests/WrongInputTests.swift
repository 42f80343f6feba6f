import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// How each command reacts to invalid arguments and settings.
@Suite("Invalid arguments and settings", .wholeProduct, .timeLimit(.minutes(30)))
struct WrongInputTests {
    /// The exit statuses that `gaia --help` lists.
    private static let (failed, usage, refused, absent, unavailable, setting):
        (Int32, Int32, Int32, Int32, Int32, Int32) =
            (1, 64, 65, 66, 69, 78)

    /// Arguments, the expected status, and a text that the message must contain.
    private static let rows: [([String], Int32, String)] = [
        (["nonsense"], usage, "nonsense"), (["job", "show"], usage, "key"), (["--nonsense"], usage, "--nonsense"),
        (["job", "show", "k"], absent, "'k'"), (["job", "show", "k", "--subsystem", "A B"], usage, "'A B'"),
        (["job", "explain", "k", "--subsystem", "A B"], usage, "'A B'"),
        (["job", "cancel", "k"], absent, "--subsystem"),
        (["job", "cancel", "k", "--subsystem", ""], usage, "subsystem"),
        (["job", "cancel", String(repeating: "k", count: 5_000), "--subsystem", "api"], usage, "key"),
        (["job", "cancel", "", "--subsystem", "api"], usage, "key"),
        (["job", "resolve", "k", "--as", "maybe"], usage, "maybe"),
        (["job", "resolve", "k", "--as", "discarded"], absent, "'k'"),
        (["job", "resolve", "k", "--as", "succeeded", "--output", "{"], usage, "--output"),
        (["enqueue"], usage, "--type"), (["enqueue", "--type", "Nonsense"], usage, "Nonsense"),
        (["enqueue", "--type", "gaia.noop.v1", "--payload", "{"], usage, "JSON"),
        (["enqueue", "--type", "gaia.noop.v1", "--payload", "@/nowhere"], usage, "/nowhere"),
        (["enqueue", "--type", "gaia.noop.v1", "--payload", "@/tmp"], usage, "/tmp"),
        (["enqueue", "--type", "gaia.noop.v1", "--key", ""], usage, "key"),
        (["enqueue", "--type", "gaia.noop.v1", "--key", "a\nb"], usage, "control character"),
        (["enqueue", "--type", "gaia.noop.v1", "--delay=-1s"], usage, "--delay"),
        (["enqueue", "--type", "gaia.noop.v1", "--delay", "100"], usage, "with a unit"),
        (["enqueue", "--type", "gaia.noop.v1", "--after", "nonsense"], usage, "SUBSYSTEM/KEY"),
        (["job", "list", "--state", "asleep"], usage, "running"),
        (["enqueue", "--type", "gaia.noop.v1", "--attempts", "0"], usage, "--attempts"),
        (["enqueue", "--type", "gaia.noop.v1", "--attempts", "9223372036854775807"], usage, "--attempts"),
        (["enqueue", "--type", "gaia.noop.v1", "--deadline", "30"], usage, "--deadline"),
        (["enqueue", "--type", "gaia.noop.v1", "--wait", "--reply-to", "mine"], usage, "--reply-to"),
        (["enqueue", "--file", "-", "--payload", "{}"], usage, "per line"),
        (["enqueue", "--file", "-", "--deadline", "30s"], usage, "per line"),
        (["enqueue", "--type", "gaia.noop.v1", "--backoff", "never"], usage, "never"),
        (["enqueue", "--type", "gaia.noop.v1", "--timeout", "0s"], usage, "--timeout"),
        (["enqueue", "--file", "/nowhere"], usage, "/nowhere"), (["enqueue", "--file", "/tmp"], usage, "read"),
        (["dead", "show", "k"], absent, "'k'"), (["dead", "show", "k", "--limit", "0"], usage, "--limit"),
        (["dead", "retry", "k"], absent, "'k'"), (["dead", "retry", "k", "--payload", "1"], usage, "--payload"),
        (["dead", "retry", "k", "--patch", "{"], usage, "--patch"),
        (["dead", "retry", "k", "--canary=-1"], usage, "--canary"),
        (["dead", "drop", "d-00000000"], absent, "d-00000000"),
        (["pause", "No Type"], usage, "No Type"), (["resume", "api"], absent, "api"),
        (
            ["cron", "set", "n", "--every", "@daily", "--type", "gaia.noop.v1", "--zone", "Europe/Berln"], usage,
            "Europe/Berlin?"
        ),
        (["cron", "set", "n", "--every", "@daily", "--type", "gaia.noop.v1", "--zone", ""], usage, "zone"),
        (["cron", "set", "n", "--every", "61 * * * *", "--type", "gaia.noop.v1"], usage, "61"),
        (["cron", "set", "n", "--every", "@daily", "--type", "X"], usage, "--type"),
        (["cron", "set", "n", "--every", "@daily", "--type", "gaia.noop.v1", "--payload", "x"], usage, "--payload"),
        (["cron", "set", "", "--every", "@daily", "--type", "gaia.noop.v1"], usage, "name"),
        (
            ["cron", "set", "n", "--every", "@daily", "--type", "gaia.noop.v1", "--catch-up", "some"], usage,
            "--catch-up"
        ),
        (["cron", "remove", "n"], absent, "'n'"),
        (["lock", "release", "l"], absent, "'l'"), (["lock", "release", "l", "--token", "x"], usage, "x"),
        (["limit", "set", "a b", "--rate", "1"], usage, "'a b'"), (["limit", "set", "a"], usage, "--rate"),
        (["limit", "set", "a", "--rate", "nan"], usage, "nan"),
        (["limit", "set", "a", "--rate", "1e308"], usage, "rate"),
        (["limit", "set", "a", "--burst", "5"], usage, "rate"),
        (["limit", "set", "a", "--concurrency", "1e9"], usage, "concurrency"),
        (["limit", "remove", "a"], absent, "'a'"), (["limit", "open", "a"], absent, "'a'"),
        (["limit", "close", "a", "--for", "1e300"], usage, "--for"),
        (["types", "api.reqest.v1"], absent, "api.reqest.v1"), (["top", "--interval", "nan"], usage, "--interval"),
        (["top"], usage, "terminal"), (["doctor", "--only", "nonsense"], usage, "nonsense"),
        (["subsystem", "add", "A"], usage, "'A'"), (["subsystem", "set", "a", "--pull"], absent, "'a'"),
        (["subsystem", "add", "a", "--attempts", "3"], usage, "--pull"),
        (["types", "remove", "gaia"], absent, "'gaia'"),
        (["stack", "status", "--directory", "/nowhere"], unavailable, "/nowhere"),
        (["profile", "tasks", "http://127.0.0.1:1"], unavailable, "127.0.0.1:1"),
        (["profile", "tasks", "no url"], unavailable, "no url"),
        (["chaos", "run", "--jobs", "9223372036854775807"], usage, "counts"),
        (["chaos", "run", "--only", "nonsense"], usage, "nonsense"),
        (["demo", "--timeout=-1"], usage, "--timeout"),
        (["status", "--config", "/nowhere.yaml"], setting, "/nowhere.yaml"),
        (["status", "--config", "/tmp"], setting, "/tmp"),
    ]

    @Test("Invalid arguments get a documented exit status and a message that names the problem", .long)
    func rows() async throws {
        try await Isolated.use { place in
            try await place.withStore { try await $0.remember(subsystems: ["gaia"]) }
            for (arguments, expected, named) in Self.rows {
                let (status, output) = try await Program.run(
                    try Program.having(arguments.first), arguments, environment: place.environment)
                let words = "gaia \(arguments.map { $0.prefix(80) }): \(status), \(output)"
                #expect(status == .exited(expected), "\(words)")
                #expect(output.contains(named), "\(words)")
            }
        }
    }

    @Test("With an invalid setting, every command that reads it ends with status 78")
    func settings() async throws {
        let right = [
            "GAIA_AMQP_URL": "amqp://h/v", "GAIA_DATABASE_URL": "postgres://h/gaia", "GAIA_START_WAIT_MS": "0",
        ]
        for (command, wrong) in [
            ("worker", ["GAIA_FAULT_POINT": "x"]), ("worker", ["GAIA_ADMIN_LISTEN": "99999999"]),
            ("worker", ["GAIA_API_ALLOW": "300.1.1.1/99"]), ("worker", ["GAIA_FILE_ROOTS": "x"]),
            ("worker", ["GAIA_NETWORK_ALLOW": "x y"]), ("worker", ["GAIA_PROCESS_COMMANDS": "{a: {run: [relative]}}"]),
            ("worker", ["GAIA_PROCESS_COMMANDS": "{a: {run: [/bin/true]}}", "GAIA_PROCESS_USER": "no-such-user"]),
            ("worker", ["GAIA_NETWORK_CA_FILE": #filePath]), ("worker", ["GAIA_API_CA_FILE": "/nowhere.pem"]),
            ("worker", ["GAIA_NETWORK_CA_FILE": "/nowhere.pem"]),
            ("web", ["GAIA_HTTP_LISTEN": "nowhere"]),
            ("top", ["GAIA_MANAGEMENT_URL": "x"]), ("doctor", ["GAIA_MANAGEMENT_URL": "ftp://x"]),
        ] {
            let (status, output) = try await Program.run(
                try Program.gaia, [command], environment: right.merging(wrong) { $1 })
            #expect(status == .exited(Self.setting), "\(command) \(wrong): \(status), \(output)")
            #expect(!output.isEmpty)
        }
    }
}
