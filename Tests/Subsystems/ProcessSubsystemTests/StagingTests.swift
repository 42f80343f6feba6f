import FleetModel
import Foundation
import LabTestKit
import ProcessRunner
import ProcessSubsystem
import RootedFiles
import TestSupport
import Testing

@Suite("Inputs, outputs and the directory of programs", .timeLimit(.minutes(30)))
struct StagingTests {
    private static let kinds = TestRoot.Kind.available
    private static let inWork = #","directory":"data:work""#

    private func use(_ kind: TestRoot.Kind, _ body: (borrowing ProcessFixture, TestRoot) async throws -> Void)
        async throws
    {
        let root = try TestRoot(kind)
        try await ProcessFixture.use(roots: root.roots) { try await body($0, root) }
    }

    /// Two pages. Poppler rebuilds the missing table of offsets.
    private static let pdf = """
        %PDF-1.4
        1 0 obj <</Type/Catalog/Pages 2 0 R>> endobj
        2 0 obj <</Type/Pages/Kids[3 0 R 4 0 R]/Count 2/MediaBox[0 0 200 100]
            /Resources<</Font<</F<</Type/Font/Subtype/Type1/BaseFont/Helvetica>>>>>>>> endobj
        3 0 obj <</Type/Page/Parent 2 0 R/Contents 5 0 R>> endobj
        4 0 obj <</Type/Page/Parent 2 0 R>> endobj
        5 0 obj <</Length 34>> stream
        BT /F 12 Tf 20 50 Td (Hello) Tj ET
        endstream endobj
        trailer <</Root 1 0 R>>
        """

    @Test("The output of one program is the input of the next", arguments: kinds)
    func poppler(_ kind: TestRoot.Kind) async throws {
        let commands = try CommandDefinition.list(
            json: #"""
                {"split": {"run": ["/usr/bin/pdfseparate", "{pdf}", "{to}/%d.pdf"], "write": ["data"],
                           "values": {"pdf": "input", "to": "output_directory"}},
                 "text": {"run": ["/usr/bin/pdftotext", "{pdf}", "{to}"], "write": ["data"], "values": {"pdf": "input", "to": "output"}},
                 "image": {"run": ["/usr/bin/pdftoppm", "-png", "{pdf}", "{to}"], "write": ["data"],
                           "values": {"pdf": "input", "to": "output"}}}
                """#)
        func job(_ command: String, _ pdf: String, _ to: String) -> String {
            #"{"command":"\#(command)","inputs":{"pdf":"data:\#(pdf)"},"outputs":{"to":"data:\#(to)"}}"#
        }
        try await use(kind) { fixture, root in
            try await root.write(Self.pdf, to: "in/a.pdf")
            let split = try await fixture.run(job("split", "in/a.pdf", "pages")) { $0.commands = commands }
            #expect(split.outputs?["to"]?.files == 2 && split.outputs?["to"]?.path == "data:pages")
            _ = try await fixture.run(job("text", "pages/1.pdf", "a.txt")) { $0.commands = commands }
            #expect(try await root.text("a.txt").hasPrefix("Hello"))
            // pdftoppm takes its last argument for a prefix.
            let failure = try await fixture.failure(job("image", "pages/1.pdf", "a.png")) { $0.commands = commands }
            #expect(failure.code == "process.no-output" && failure.message.contains("a.png-1.png"))
            #expect(try await root.names() == ["a.txt", "in/a.pdf", "pages/1.pdf", "pages/2.pdf"])
        }
    }

    @Test("A program that one job has built can be run by the next", arguments: kinds)
    func executable(_ kind: TestRoot.Kind) async throws {
        func job(_ script: String, _ member: String) -> String {
            #"{"command":"sh","arguments":["-c","\#(script)","{tool}"],"\#(member)":{"tool":"data:tool"}}"#
        }
        let commands = try CommandDefinition.list(
            json: #"{"sh": {"run": ["/bin/sh"], "free_arguments": "true", "write": ["data"]}}"#)
        try await use(kind) { fixture, _ in
            _ = try await fixture.run(job("echo echo built >$0; chmod +x $0", "outputs")) { $0.commands = commands }
            #expect(try await fixture.run(job("$0", "inputs")) { $0.commands = commands }.stdout.text == "built\n")
        }
    }

    @Test("A program can tell which of two files is newer, also within one second", arguments: kinds)
    func times(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, _ in
            for (older, newer) in [("a", "b"), ("b", "a"), ("a", "b"), ("b", "a")] {
                for name in [older, newer] { _ = try await fixture.run(shell("echo $$ >\(name)", Self.inWork)) }
                #expect(
                    try await fixture.run(shell("find . -type f -newer \(older)", Self.inWork)).stdout.text
                        == "./\(newer)\n")
            }
        }
    }

    @Test("Hard links are saved as copies, and a program can open its output by name", arguments: kinds)
    func ordinary(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, root in
            let output = try await fixture.run(shell("echo x | tee /dev/stderr a >/dev/stdout && ln a b", Self.inWork))
            #expect(output.stdout.text == "x\n" && output.stderr.text == "x\n")
            #expect(try await root.text("work/b") == "x\n")
        }
    }

    @Test("A file that a program keeps private stays so")
    func privateFiles() async throws {
        try await use(.directory) { fixture, root in
            try await root.write("x", to: "work/old")
            let script = "chmod 600 old; umask 077; echo >new; echo >{key}"
            _ = try await fixture.run(shell(script, Self.inWork + #","outputs":{"key":"data:key"}"#))
            for name in ["work/old", "work/new", "key"] {
                #expect(try await root.files.status(try RootedPath("data:\(name)"))?.onDisk?.mode == 0o600, "\(name)")
            }
        }
    }

    @Test("A name that the bucket refuses is found before any change", .enabled(if: kinds.contains(.bucket)))
    func refusedName() async throws {
        try await use(.bucket) { fixture, root in
            try await root.write("x", to: "work/k")
            for name in [#"'a\b'"#, ".uploads/a"] {
                let script = "rm k; mkdir k .uploads; echo >\(name); rmdir .uploads; true"
                #expect(try await fixture.failure(shell(script, Self.inWork)).code == "file.invalid-path")
                #expect(try await root.names() == ["work/k"])
            }
        }
    }

    @Test("Each step of git can be a job of its own", arguments: kinds)
    func git(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, root in
            let git = "git -c core.fsync=none"
            _ = try await fixture.run(shell("\(git) init -q --template=", Self.inWork))
            try await root.write("1\n", to: "work/a")
            for script in [
                "printf '#!/bin/sh\\necho ran' >tool; chmod +x tool; \(git) add .", "\(git) commit -qm one",
                "\(git) mv a b; git config --global user.name Ada; \(git) commit -qm two; \(git) gc -q",
            ] {
                _ = try await fixture.run(shell(script, Self.inWork))
            }
            let script =
                "cd {r}; git fsck --strict; git status -s; git log --format=%s; git log -1 --format=%an; ls; ./tool"
            let output = try await fixture.run(shell(script, #","inputs":{"r":"data:work"}"#))
            #expect(output.stdout.text == "two\none\nAda\nb\ntool\nran\n", "\(output.stderr)")
        }
    }

    @Test("Only the changes of a directory are saved, and only after a success", arguments: kinds)
    func changes(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, root in
            for name in ["same", "changed", "gone/a", "emptied/a", "file", "folder/a"] {
                try await root.write("old", to: "work/\(name)")
            }
            let before = try await root.names()
            let script =
                "touch -r changed $HOME/t; printf new >changed; touch -r $HOME/t changed; rm -r gone emptied/a file folder; "
                + "mkdir file; echo >file/a; echo >folder"
            #expect(try await fixture.failure(shell("\(script); false", Self.inWork)).code == "process.exit-1")
            #expect(try await root.names() == before)
            let saved = try await fixture.run(shell(script, Self.inWork)).directory
            #expect(saved?.files == 3 && saved?.removed == 6)
            let listing = try await fixture.run(shell("find . | sort | xargs; cat changed", Self.inWork))
            #expect(listing.stdout.text == ". ./changed ./emptied ./file ./file/a ./folder ./same\nnew")
            #expect(listing.directory?.files == 0)
        }
    }

    @Test("A program does not undo what somebody else has written meanwhile", arguments: kinds)
    func conflict(_ kind: TestRoot.Kind) async throws {
        for (script, name, code) in [
            ("echo >a/b", "a/b", "file.busy"), ("rm -r a", "a/c", "file.busy"), ("echo >a/b", "a/c", nil),
        ] {
            try await use(kind) { fixture, root in
                try await root.write("old", to: "work/a/b")
                let signals = "\(fixture.directory)/work"
                chmod(signals, 0o777)
                let writer = Task {
                    try await eventually("the program") { access("\(signals)/started", F_OK) == 0 }
                    try await root.write("theirs", to: "work/\(name)")
                    try Data().write(to: URL(filePath: "\(signals)/written"))
                }
                let wait = "touch \(signals)/started; until [ -e \(signals)/written ]; do sleep 0.02; done"
                let entry =
                    #"{"sh":{"run":["/bin/sh"],"free_arguments":"true","write":["data"],"paths":["\#(signals):rw"]}}"#
                var failure: String?
                do {
                    _ = try await fixture.run(shell("\(wait); \(script)", Self.inWork)) {
                        $0.commands = try CommandDefinition.list(json: entry)
                    }
                } catch let error as JobFailure { failure = error.code }
                try await writer.value
                #expect(failure == code)
                #expect(try await root.text("work/\(name)") == "theirs")
            }
        }
    }

    @Test("A job that can change its directory needs the directory's lock")
    func lock() async throws {
        try await use(.directory) { fixture, root in
            let (job, name) = (shell("echo 1 >>log", Self.inWork), "file/data:work")
            let grant = try await fixture.locks.acquire(name, within: .zero)
            do {
                _ = try await fixture.run(job)
                Issue.record("it ran without the lock")
            } catch let error as LockError {
                // Locks in memory take all callers for one job, so they do not wait.
                #expect(error == .nested(name: name))
            }
            await fixture.locks.release(grant)
            _ = try await fixture.run(job)
            #expect(try await root.text("work/log") == "1\n")
        }
    }

    @Test("Nothing is saved if a program leaves something that cannot be saved", arguments: kinds)
    func refused(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, root in
            let outputs = #","outputs":{"d":"data:d/","f":"data:d/f"},"limits":{"file_bytes":4096}"#
            for (script, code) in [
                ("ln -s /etc/passwd l", "process.no-output"), ("mkfifo p", "process.no-output"),
                ("echo >$HOME/a; ln $HOME/a b", "process.no-output"),
                ("rm -r {d}; ln -s /etc {d}", "process.no-output"), ("echo >f", "process.no-output"),
                ("echo >.gaia-root", "file.invalid-path"), ("head -c 9999 /dev/zero >cut; true", "process.file-size"),
                ("touch $(seq 100)", "process.too-large"), ("mkdir -p $(seq -s/ 70)", "process.too-large"),
                ("truncate -s 4000 1 2 3", "process.too-large"),
            ] {
                let failure = try await fixture.failure(
                    shell("echo >{f}; cd {d}; echo >a; \(script)", outputs), once: true
                ) {
                    ($0.stagedEntriesMax, $0.stagedBytesMax) = (90, 10_000)
                }
                #expect((failure.kind, failure.code) == (.unsafe, code), "\(script): \(failure)")
            }
            #expect(try await root.names() == [])
        }
    }

    @Test("Inputs that are too large are refused before the program runs", arguments: kinds)
    func bounds(_ kind: TestRoot.Kind) async throws {
        try await use(kind) { fixture, root in
            for name in ["a", "d/1", "d/2"] { try await root.write("12345", to: name) }
            let job = shell("cat {a} {d}/*", #","inputs":{"a":"data:a","d":"data:d"}"#)
            for (bytes, entries, setting) in [
                (14, 3, "staged_bytes"), (15, 2, "staged_entries"), (15, 1, "staged_entries"),
            ] {
                let failure = try await fixture.failure(job, once: true) {
                    ($0.stagedBytesMax, $0.stagedEntriesMax) = (bytes, entries)
                }
                #expect(
                    (failure.kind, failure.code) == (.permanent, "process.too-large")
                        && failure.message.contains(setting))
            }
            let output = try await fixture.run(job) { ($0.stagedBytesMax, $0.stagedEntriesMax) = (15, 3) }
            #expect(output.stdout.bytes == 15)
        }
    }

    @Test("A link in the directory stands for its target, and removing it leaves the target")
    func links() async throws {
        try await use(.directory) { fixture, root in
            for name in ["shared/a", "work/own"] { try await root.write("text", to: name) }
            #expect(symlink("../shared", "\(root.place)/work/link") == 0)
            #expect(symlink("../shared/a", "\(root.place)/work/file") == 0)
            for script in ["rm -r link; mkdir link; echo >link/b", "rm link/a", "rm file; echo >file", "mkdir link/b"] {
                #expect(try await fixture.failure(shell(script, Self.inWork)).code == "process.no-output", "\(script)")
            }
            #expect(try await root.text("shared/a") == "text")
            #expect(try await fixture.run(shell("cat link/a; rm -r link file", Self.inWork)).stdout.text == "text")
            #expect(try await root.names() == ["shared/a", "work/own"])
            #expect(symlink("/etc", "\(root.place)/work/link") == 0)
            #expect(try await fixture.failure(shell("true", Self.inWork)).code == "file.outside-root")
        }
    }

    @Test(
        "A run's own user has a name and a home", .enabled(if: Account.canChange),
        arguments: Set([UserNaming.current, .preloading]).subtracting([.none]))
    func name(_ naming: UserNaming) async throws {
        try await ProcessFixture.use { fixture in
            let script =
                "whoami; id -gn; [ $(getent passwd $USER | cut -d: -f6) = $HOME ] && [ $(pwd -P) = $HOME ] && ssh -G a >$(mktemp)"
            let output = try await fixture.run(shell(script)) { $0.userNaming = naming }
            #expect(output.stdout.text == "gaia-run\ngaia-run\n")
            #expect(try !String(contentsOfFile: "/etc/passwd", encoding: .utf8).contains("gaia-run"))
        }
    }
}
