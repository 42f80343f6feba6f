import FleetModel
import FleetObservability
import Foundation
import ProcessRunner
import ProcessSubsystem
import RootedFiles
import Roots
import TestSupport
import Testing

@Suite("process.run.v1", .timeLimit(.minutes(30)))
struct RunJobTests {
    @Test("If the disk is full, the program does not run", .enabled(if: SmallDisk.isAvailable))
    func fullDisk() async throws {
        try await SmallDisk.with(megabytes: 4) { disk async throws in
            try await ProcessFixture.use(in: "\(disk.path)/") { fixture in
                // If the program ran, the run-once job would become indeterminate.
                let job = #"{"command":"echo","stdout_file":"data:work/out"}"#
                try disk.fill()
                let full = try await fixture.failure(job, once: true)
                #expect((full.kind, full.code) == (.transient, "file.no-space"))
                try disk.fill(leaving: 2 << 20)
                let script = shell("head -c 3000000 /dev/zero", #","stdout_file":"data:work/out""#)
                for (once, kind) in [(true, JobFailure.Kind.unsafe), (false, .transient)] {
                    let late = try await fixture.failure(script, once: once)
                    #expect((late.kind, late.code) == (kind, "file.no-space"), "\(late)")
                }
                disk.makeRoom()
                #expect(try await fixture.run(job, once: true).stdout.file?.bytes == 1)
            }
        }
    }

    @Test("The message of a failure has whole lines of the output")
    func excerpt() async throws {
        try await ProcessFixture.use { fixture in
            let script = shell("echo \(String(repeating: "word ", count: 100)); echo no order 17; exit 1")
            let failure = try await fixture.failure(script)
            #expect(failure.message == "the program exited with status 1: no order 17")
        }
    }

    @Test("The output has what the program wrote, its exit status and its usage")
    func output() async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(
                #"{"command":"sh","arguments":["-c","cat; echo no >&2; exit 3"],"stdin":"hällo","expected_exit":[3]}"#
            )
            #expect(output.exit == 3)
            #expect(output.stdout.text == "hällo" && output.stdout.bytes == 6 && !output.stdout.truncated)
            #expect(output.stderr.text == "no\n")
            #expect(output.residentBytesMax > 0)
            let bytes = try await fixture.run(#"{"command":"cat","stdin_base64":"AP8="}"#)
            #expect(bytes.stdout.text == nil && bytes.stdout.base64 == "AP8=")
        }
    }

    @Test("The program gets its job's key, and nothing of the worker's environment")
    func environment() async throws {
        // No setenv: it can free the environment while another test reads it.
        #expect(ProcessInfo.processInfo.environment.count > 2, "the worker has more than PATH and LANG")
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(
                #"{"command":"env","environment":{"COLOUR":"blue"}}"#
            )
            let text = (output.stdout.text ?? "").replacing(/\/[^=\n]*gaia-run-\w+/, with: "RUN")
            let lines = Set(text.split(separator: "\n").map(String.init))
            let name = Account.canChange ? "gaia-run" : NSUserName()
            // These give the user a name if we cannot mount files.
            let preloading = lines.filter { $0.hasPrefix("NSS_WRAPPER_") || $0.hasSuffix("/libnss_wrapper.so") }
            #expect(
                lines.subtracting(preloading) == [
                    "PATH=/usr/bin:/bin", "LANG=C.UTF-8", "GAIA_JOB_KEY=order-17", "GAIA_JOB_ATTEMPT=2",
                    "GAIA_JOB_TOKEN=9", "JAVA_TOOL_OPTIONS=-Xmx734003k -Djava.io.tmpdir=RUN/tmp", "HOME=RUN/home",
                    "TMPDIR=RUN/tmp", "USER=\(name)", "LOGNAME=\(name)", "EMAIL=\(name)@localhost", "COLOUR=blue",
                    "NODE_OPTIONS=--max-old-space-size=716", "GOMEMLIMIT=734003KiB",
                ])
            let refused = try await fixture.failure(
                #"{"command":"env","environment":{"LD_PRELOAD":"/tmp/x.so"}}"#)
            #expect(refused.code == "process.variable" && refused.kind == .permanent)
        }
    }

    @Test("Programs with different users share a directory", .enabled(if: Account.canChange))
    func sharedDirectory() async throws {
        try await ProcessFixture.use { fixture in
            var users: Set<String> = []
            for number in 1...2 {
                let output = try await fixture.run(
                    shell("id -u; echo \(number) >>log; cat log", #","directory":"data:work""#))
                let lines = (output.stdout.text ?? "").split(separator: "\n").map(String.init)
                #expect(lines.dropFirst() == ["1", "2"].prefix(number))
                users.insert(lines[0])
            }
            #expect(users.count == 2)
        }
    }

    @Test("A notice says when programs run as the user of the worker or of its browsers")
    func sharedUser() async throws {
        for (user, isShared, isNoted) in [
            (ProgramUser.own, false, true), (.named("nobody"), true, true), (.separate, false, !Account.canChange),
        ] {
            var settings = ProcessSettings()
            (settings.user, settings.isUserShared) = (user, isShared)
            let threads = FileThreads(named: "test", count: 1)
            let subsystem = try ProcessSubsystem(settings, roots: try Roots([], threads: threads))
            #expect(subsystem.typedNotices == (isNoted ? [SubsystemNotice.sharedUser] : []), "\(user)")
            await subsystem.close()
            await threads.close()
        }
    }

    @Test("The working directory must be under a root")
    func directory() async throws {
        try await ProcessFixture.use { fixture in
            try FileManager.default.createDirectory(
                atPath: "\(fixture.directory)/work", withIntermediateDirectories: true)
            let output = try await fixture.run(#"{"command":"pwd","directory":"data:work"}"#)
            #expect(output.stdout.text?.hasSuffix("/directory/work\n") == true)
            try FileManager.default.createSymbolicLink(
                atPath: "\(fixture.directory)/out", withDestinationPath: "/")
            for (path, code) in [
                ("data:../..", "file.invalid-path"), ("data:wrok", "file.not-found"),
                ("else:work", "process.not-allowed"), ("/etc", "file.invalid-path"),
                ("data:out", "file.outside-root"), ("data:out/etc", "file.outside-root"),
            ] {
                let failure = try await fixture.failure(#"{"command":"pwd","directory":"\#(path)"}"#)
                #expect(failure.code == code && failure.kind == .permanent, "\(path)")
            }
        }
    }

    @Test("Output above the limit is counted and not kept")
    func flood() async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(
                shell("head -c 50000000 /dev/zero | tr '\\\\0' a", #","output_bytes":1000"#))
            #expect(output.stdout.text?.utf8.count == 1_000)
            #expect(output.stdout.bytes == 50_000_000 && output.stdout.truncated)
        }
    }

    @Test("Output becomes lines of the log, unless the job keeps it out of the ledger")
    func log() async throws {
        try await ProcessFixture.use { fixture in
            _ = try await fixture.failure(shell(#"printf 'a\r\n\n\000\377\nb'; printf c; exit 3"#))
            #expect(fixture.log.take() == ["stdout a", "stdout ", "stdout \u{FFFD}\u{FFFD}", "stdout bc"])
            _ = try await fixture.run(shell("seq 100000 >&2", #","output_bytes":10"#))
            #expect(fixture.log.take() == (Array(1...200) + Array(99_701...100_000)).map { "stderr \($0)" })
            _ = try await fixture.run(shell("echo secret; echo note >&2", #","stdout_file":"data:work/out""#))
            _ = try await fixture.run(shell("echo secret; echo secret >&2", #","output_bytes":0"#))
            #expect(fixture.log.take() == ["stderr note"])
        }
    }

    @Test("An error message quotes no output that is kept out of the log")
    func secretOutput() async throws {
        try await ProcessFixture.use { fixture in
            for options in [#","output_bytes":0"#, #","stdout_file":"data:work/out","stderr_file":"data:work/err""#] {
                let failure = try await fixture.failure(shell("echo secret; echo secret >&2; exit 3", options))
                #expect(failure.message == "the program exited with status 3")
            }
        }
    }

    @Test("An unexpected exit status is permanent, or transient if retry_exit has it")
    func exits() async throws {
        try await ProcessFixture.use { fixture in
            let failure = try await fixture.failure(shell("echo broken >&2; exit 7"))
            #expect(failure.code == "process.exit-7" && failure.kind == .permanent)
            #expect(failure.message.contains("broken"))
            #expect(try await fixture.failure(shell("exit 75", #","retry_exit":[75]"#)).kind == .transient)
            let killed = try await fixture.failure(shell("kill -9 $$"))
            #expect(killed.code == "process.killed" && killed.kind == .transient)
            #expect(try await fixture.failure(shell("kill -8 $$")).code == "process.signal-8")
        }
    }

    @Test("A program that ignores SIGTERM is killed after the grace period, with its child processes")
    func timeout() async throws {
        try await ProcessFixture.use { fixture in
            let failure = try await fixture.failure(
                shell("trap '' TERM; sleep 1000 & sleep 1000", #","timeout_ms":200,"grace_ms":100"#))
            #expect(failure.code == "process.timeout" && failure.kind == .transient)
        }
    }

    @Test("Processes that outlive the program are killed and counted, also in another session")
    func strays() async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(shell("setsid sleep 1000 >/dev/null 2>&1 & exit 0"))
            #expect(output.strays == 1)
        }
    }

    @Test("Limits on file size, open files, processor time and processes are enforced")
    func limits() async throws {
        try await ProcessFixture.use { fixture in
            let file = try await fixture.failure(
                shell("exec head -c 2000000 /dev/zero >large", #","limits":{"file_bytes":1000}"#))
            #expect(file.code == "process.file-size" && file.kind == .permanent)
            #expect(try await fixture.run(shell("ulimit -n", #","limits":{"open_files":33}"#)).stdout.text == "33\n")
            let cpu = try await fixture.failure(
                shell("while :; do :; done", #","timeout_ms":600000,"limits":{"cpu_seconds":1}"#))
            #expect(cpu.code == "process.cpu" && cpu.kind == .permanent)
            let many = try await fixture.failure(
                shell("for i in 1 2 3 4 5 6 7 8; do sleep 100 & done; wait", #","limits":{"processes":4}"#))
            #expect(many.code == "process.processes")
        }
    }

    @Test("With the defaults, programs can reserve far more addresses than they may use")
    func runtimes() async throws {
        // Each WebAssembly memory reserves 10 GB, also the one behind fetch. Java and Go reserve their heaps like this mapping.
        let programs = [
            ["node", "-e", "new WebAssembly.Memory({initial: 1}); console.log('ok')"],
            ["python3", "-c", "import mmap; mmap.mmap(-1, 64 << 30, mmap.MAP_PRIVATE, 0); print('ok')"],
        ]
        try await ProcessFixture.use { fixture in
            for words in programs {
                let job =
                    #"{"command":"\#(words[0])","arguments":["\#(words[1])","\#(words[2])"],"timeout_ms":600000}"#
                let output = try await fixture.run(job)
                #expect(output.stdout.text == "ok\n")
            }
        }
    }

    @Test("The memory of a program's children is limited and measured, and the error names the setting")
    func memory() async throws {
        try await ProcessFixture.use { fixture in
            @Sendable func metric(_ name: String, _ registry: MetricsRegistry) -> Double? {
                let line = registry.exposition().split(separator: "\n").first { $0.hasPrefix("gaia_process_\(name) ") }
                return line?.split(separator: " ").last.flatMap { Double($0) }
            }
            let registry = fixture.metrics
            // tail keeps the only line of its input in memory.
            let failure = try await fixture.failure(shell("tail /dev/zero; true")) { $0.memoryBytesMax = 50 << 20 }
            #expect(failure.code == "process.memory" && failure.message.contains("process.memory_bytes"))
            #expect(metric("peak_memory_bytes_sum", registry) ?? 0 > 40e6)

            // The program ends when the test has seen its memory.
            let seen = "\(fixture.directory)/work/seen"
            let watcher = Task {
                try await eventually("the memory of the program") { metric("memory_bytes", registry) ?? 0 > 0 }
                try Data().write(to: URL(filePath: seen))
            }
            _ = try await fixture.run(shell("until [ -e \(seen) ]; do sleep 0.05; done", #","timeout_ms":600000"#))
            try await watcher.value
            #expect(metric("memory_bytes", registry) == 0)
        }
    }

    @Test("The whole output can go to a file, which appears complete or not at all")
    func files() async throws {
        try await ProcessFixture.use { fixture in
            let output = try await fixture.run(
                shell(
                    "head -c 3000000 /dev/zero; echo note >&2", #","stdout_file":"data:made/zeros","output_bytes":10"#))
            let file = try #require(output.stdout.file)
            #expect(file.path == "data:made/zeros" && file.bytes == 3_000_000)
            #expect(output.stdout.text == nil && output.stdout.bytes == 3_000_000 && !output.stdout.truncated)
            #expect(output.stderr.text == "note\n")
            let written = try Data(contentsOf: URL(filePath: "\(fixture.directory)/made/zeros"))
            #expect(written == Data(count: 3_000_000))

            let failed = try await fixture.failure(
                shell("echo half; exit 1", #","stdout_file":"data:made/half""#))
            #expect(failed.code == "process.exit-1")
            let large = try await fixture.failure(
                #"{"command":"yes","stdout_file":"data:made/large"}"#
            ) { $0.fileBytesMax = 1 << 20 }
            #expect(large.code == "file.too-large" && large.kind == .permanent)
            #expect(large.message.contains("larger than 1048576 bytes"))
            let limited = #"{"command":"yes","stdout_file":"data:made/large","limits":{"file_bytes":10}}"#
            #expect(try await fixture.failure(limited).message.contains("larger than 10 bytes"))
            let names = try FileManager.default.contentsOfDirectory(atPath: "\(fixture.directory)/made")
            #expect(names == ["zeros"], "no incomplete or temporary file is left")
        }
    }

    @Test("A run-once job becomes indeterminate if its program is interrupted, not if it exits")
    func once() async throws {
        try await ProcessFixture.use { fixture in
            #expect(try await fixture.run(shell("exit 0"), once: true).exit == 0)
            for (script, more, code) in [
                ("sleep 100", #","timeout_ms":100"#, "process.timeout"), ("kill -9 $$", "", "process.killed"),
                ("kill -8 $$", "", "process.signal-8"),
            ] {
                let failure = try await fixture.failure(shell(script, more), once: true)
                #expect(failure.code == code && failure.kind == .unsafe, "\(script)")
            }
            #expect(try await fixture.failure(shell("exit 7"), once: true).kind == .permanent)
            #expect(try await fixture.failure(shell("exit 75", #","retry_exit":[75]"#), once: true).kind == .transient)
        }
    }

    @Test("Text that is truncated in the middle of a character is still text")
    func cutText() async throws {
        try await ProcessFixture.use { fixture in
            for bytes in 1...9 {
                let output = try await fixture.run(shell("printf 'aä€𝄞z'", #","output_bytes":\#(bytes)"#))
                let text = try #require(output.stdout.text, "\(bytes)")
                #expect("aä€𝄞z".hasPrefix(text) && bytes - text.utf8.count < 4 && output.stdout.truncated)
            }
        }
    }

    @Test("An argument can have 100,000 characters")
    func longArgument() async throws {
        try await ProcessFixture.use { fixture in
            let long = String(repeating: "x", count: 100_000)
            let output = try await fixture.run(
                #"{"command":"echo","arguments":["\#(long)"],"output_bytes":10}"#)
            #expect(output.stdout.bytes == 100_001)
        }
    }
}

@Suite("Parameters of process.run.v1")
struct RunParametersTests {
    private static let golden = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
        .appendingPathComponent("Resources/golden/process.run.v1")

    @Test("Valid examples are accepted, and invalid ones are refused with a reason")
    func examples() async throws {
        let definition = JobDefinition(RunParameters.self) { (_, _) -> RunOutput in throw CancellationError() }
        let files = try FileManager.default.contentsOfDirectory(atPath: Self.golden.path)
        #expect(files.count { $0.hasPrefix("valid") } >= 3 && files.count { $0.hasPrefix("invalid") } >= 9)
        for name in files {
            let payload = Array(try Data(contentsOf: Self.golden.appendingPathComponent(name)))
            if name.hasPrefix("valid") {
                _ = try definition.prepare(payload)
            } else {
                let error = #expect(throws: InvalidParameters.self, "\(name)") { _ = try definition.prepare(payload) }
                #expect(error?.description.isEmpty == false)
            }
        }
    }
}
