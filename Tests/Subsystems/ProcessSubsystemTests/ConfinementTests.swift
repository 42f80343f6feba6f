import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import ProcessRunner
import ProcessSubsystem
import TestSupport
import Testing

@Suite("The files of programs", .wholeProduct, .timeLimit(.minutes(30)))
struct ProgramConfinementTests {
    private static let users: [ProgramUser] = Account.canChange ? [.separate, .named("nobody"), .own] : [.own]

    @Test("A program can use only the files that its job names, whatever its user is", arguments: users)
    func confined(_ user: ProgramUser) async throws {
        try await ProcessFixture.use { fixture in
            let root = fixture.directory
            for name in ["named", "other", "work/own"] {
                try "text\n".write(toFile: "\(root)/\(name)", atomically: false, encoding: .utf8)
                chmod("\(root)/\(name)", 0o666)
            }
            for path in [root, "\(root)/work"] { chmod(path, 0o777) }
            let allowed = [
                "cat {in}", "echo >>own", "mkdir d && mv own d && mv d/own .", "ls .", "mktemp", "cat /dev/stdin", "id",
                "cat /proc/self/status", "cd && mkdir -p $(seq -s/ 100) && chmod 0 1/2 1",
            ]
            let refused = [
                "cat \(root)/other", "cat \(root)/named", "ls ..", "echo >>{in}", "truncate -s0 {in}", "rm {in}",
                "touch ../new",
                "ln \(root)/other link",
                "cd && ln -s \(root)/other symlink && cat symlink", "mv \(root)/other .", "ls /tmp", "ls /etc",
                "cat /etc/shadow",
                "ls $HOME/../..", "cat /proc/\(getpid())/environ", "cat /proc/$PPID/environ",
                "cat /proc/\(getpid())/root\(root)/other", "mknod disk b 8 0",
            ]
            let script = (allowed + refused).map { "(\($0)) >/dev/null 2>&1 && echo y || echo n" }.joined(
                separator: "; ")
            let output = try await fixture.run(
                shell(script, #","inputs":{"in":"data:named"},"directory":"data:work","stdin":"a""#)
            ) { $0.user = user }
            let answers = (output.stdout.text ?? "").split(separator: "\n")
            #expect(answers.count == allowed.count + refused.count)
            #expect(zip(allowed + refused, answers).filter { $1 == "y" }.map(\.0) == allowed)
        }
    }

    @Test(
        "Real programs find what they need",
        arguments: [
            "git init -q r && cd r && git config --global user.name a && touch a && git add a && git commit -q -m a",
            "python3 -c 'import socket, ssl, tempfile; socket.getaddrinfo(\"localhost\", 80); tempfile.TemporaryFile(); assert ssl.create_default_context().get_ca_certs()'",
            "node -e 'require(\"fs\").writeFileSync(require(\"os\").tmpdir() + \"/a\", String(process.memoryUsage.rss()))'",
            // 7 means that curl has resolved the name, and nobody listens.
            "curl --silent https://localhost:1; [ $? = 7 ]", "bash -c 'diff <(echo a) <(echo a)'",
        ])
    func realPrograms(_ script: String) async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(shell(script, #","timeout_ms":600000"#))
            #expect(output.stderr.text == "")
        }
    }

    @Test("A script runs from anywhere, and can use the paths of its entry")
    func script() async throws {
        try await ProcessFixture.use { fixture in
            let (script, work) = ("\(fixture.directory)/script", "\(fixture.directory)/work")
            try "#!/bin/sh\necho $A >\(work)/a; cat \(work)/a\n".write(
                toFile: script, atomically: true, encoding: .utf8)
            chmod(script, 0o755)
            chmod(work, 0o777)
            for (path, text) in [(work, ""), ("\(work):rw", "b\n")] {
                let entry = #"{"c": {"run": ["\#(script)"], "paths": ["\#(path)"], "environment": {"A": "b"}}}"#
                let output = try await fixture.run(#"{"command":"c","expected_exit":[0,1]}"#) {
                    $0.commands = try CommandDefinition.list(json: entry)
                }
                #expect(output.stdout.text == text)
            }
        }
    }

    @Test("A sweep removes the private directories of killed workers, and no others")
    func sweep() async throws {
        try await ProcessFixture.use { fixture in
            let (used, left) = (try RunDirectory(in: fixture.temporary), try RunDirectory(in: fixture.temporary).path)
            mkdir("\(left)/home", 0o700)
            // A process that another test is starting can hold the lock for a moment.
            try await eventually("the sweep") { [parent = fixture.temporary] in
                RunDirectory.sweep(parent)
                return access(left, F_OK) != 0
            }
            #expect(used.remove())
        }
    }

    @Test("The private directory of a run is removed when its worker is killed")
    func killed() async throws {
        try await ProcessFixture.use { fixture in
            let temporary = fixture.temporary
            try await Isolated.use { place in
                try await ProgramGroup.use(environment: place.environment) { programs in
                    let worker = try await programs.serve(
                        "worker", "worker-\(UUID().uuidString)",
                        [
                            "GAIA_PROCESS_COMMANDS": "{c: {run: [/bin/sh, -c, 'touch started; sleep 1000']}}",
                            "GAIA_WORKER_SUBSYSTEMS": "process", "GAIA_PROCESS_TEMPORARY_DIRECTORY": temporary,
                        ])
                    let job = [
                        "enqueue", "--type", "process.run.v1", "--payload", #"{"command":"c","timeout_ms":600000}"#,
                    ]
                    _ = try await Program.run(try Program.gaia, job, environment: place.environment)
                    try await eventually("the program") {
                        try FileManager.default.contentsOfDirectory(atPath: temporary).contains {
                            access("\(temporary)/\($0)/home/started", F_OK) == 0
                        }
                    }
                    try worker.signal(SIGKILL)
                    try await eventually("the removal") {
                        try FileManager.default.contentsOfDirectory(atPath: temporary).isEmpty
                    }
                }
            }
        }
    }

    @Test("A worker does not start if a program could read its password or its settings")
    func exposed() async throws {
        try await ProcessFixture.use { fixture in
            let work = "\(fixture.directory)/work"
            for name in ["password", "gaia.yaml"] {
                try (name == "password" ? "a-long-password-here" : "").write(
                    toFile: "\(work)/\(name)", atomically: false, encoding: .utf8)
            }
            try FileManager.default.createSymbolicLink(atPath: "\(fixture.directory)/link", withDestinationPath: work)
            try await Isolated.use { place in
                let (paths, root) = ("paths: [\(fixture.directory)/link]", "read: [data]")
                for (member, settings, words) in [
                    (paths, ["GAIA_ADMIN_TOKEN_FILE": "\(work)/password"], "admin.token_file"),
                    (root, ["GAIA_CONFIG": "\(work)/gaia.yaml", "GAIA_FILE_ROOTS": "data=\(work)"], "GAIA_CONFIG"),
                    ("", ["GAIA_JWT_SECRET_FILE": "/usr/share/gaia-secret"], "jwt.secret_file"),
                ] {
                    let own = [
                        "GAIA_PROCESS_COMMANDS": "{c: {run: [/usr/bin/sort], \(member)}}",
                        "GAIA_WORKER_SUBSYSTEMS": "process",
                    ]
                    let environment = place.environment.merging(settings) { $1 }.merging(own) { $1 }
                    let run = try await Program.run(try Program.gaia, ["worker"], environment: environment)
                    #expect(run.status == .exited(78) && run.output.contains("(\(words)); "), "\(run.output)")
                }
            }
        }
    }
}
