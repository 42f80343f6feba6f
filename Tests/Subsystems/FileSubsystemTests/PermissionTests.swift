import Foundation
import Glibc
import RootedFiles
import Roots
import Testing

@testable import FileSubsystem

@Suite("Owners and permissions of files", .enabled(if: geteuid() == 0))
struct PermissionTests {
    struct Case: Sendable, CustomTestStringConvertible {
        /// `write`, `copy` or `move`, from the file `a` to the file `b`. `far` moves from another file system.
        let job: String
        /// Shell commands that prepare the files.
        let before: String
        /// The owner, group and mode of `b`, and the named users of its ACL.
        let after: String
        var mode: String?
        var failure: String?
        /// Other paths for `a` and `b`.
        var from = "a"
        var to = "b"

        var testDescription: String { "\(job) after \(before)" }
    }

    static let cases = [
        Case(job: "write", before: "touch b; chown 7:8 b; chmod 400 b", after: "7:8 400"),
        Case(job: "write", before: "touch b; chown 7:8 b; chmod 600 b", after: "7:8 644", mode: "0644"),
        Case(job: "write", before: "touch b; chmod 600 b; setfacl -m u:9:r b", after: "0:0 640 user:9:r-- group::---"),
        Case(job: "write", before: "touch b; chmod 640 b; setfacl -dm u:9:r .", after: "0:0 640"),
        Case(job: "write", before: "setfacl -dm g::- .", after: "0:0 600"),
        Case(job: "copy", before: "chmod 600 a", after: "0:0 600"),
        Case(job: "copy", before: "chmod 640 a", after: "0:0 640"),
        Case(job: "copy", before: "chmod 755 a", after: "0:0 750"),
        Case(job: "copy", before: "chmod 710 a", after: "0:0 700"),
        Case(job: "copy", before: "chmod 640 a; chgrp 8 a", after: "0:0 600"),
        Case(job: "copy", before: "chmod 600 a; setfacl -m u:9:r a", after: "0:0 600"),
        Case(job: "copy", before: "chmod 644 a; chgrp 8 .; chmod g+s .", after: "0:8 640"),
        Case(job: "copy", before: "touch b; chown 7 a b; chmod 600 a; chmod 644 b", after: "7:0 600"),
        Case(job: "copy", before: "touch b; chown 7 b; chmod 644 a b", after: "7:0 644"),
        Case(job: "copy", before: "touch b; chown 7 b; chmod 600 a b", after: "7:0 600", failure: "file.denied"),
        Case(job: "copy", before: "touch b; chown 7 b; chmod 600 a b", after: "7:0 600", mode: "0600"),
        Case(job: "copy", before: "chmod 600 a", after: "0:0 644", mode: "0644"),
        Case(job: "move", before: "chown 7:8 a; chmod 644 a", after: "7:8 644"),
        Case(job: "move", before: "chmod 644 a; touch b; chmod 600 b", after: "0:0 600"),
        Case(job: "far", before: "chown 7:8 $FAR; chmod 640 $FAR; setfacl -dm u:9:r .", after: "7:8 640"),
        Case(job: "move", before: "mkdir -m 700 d; mv a d", after: "0:0 600", from: "d/a"),
        Case(job: "move", before: "mkdir -m 750 d; mv a d", after: "0:0 640", from: "d/a"),
        Case(job: "move", before: "mkdir -m 750 d; chgrp 8 d; mv a d", after: "0:0 600", from: "d/a"),
        Case(job: "move", before: "mkdir -m 711 d; mv a d", after: "0:0 644", from: "d/a"),
        Case(job: "move", before: "mkdir d; setfacl -m u:9:- d; mv a d", after: "0:0 600", from: "d/a"),
        Case(job: "move", before: "mkdir -m 700 d; mkdir d/e; mv a d/e", after: "0:0 600", from: "d/e/a"),
        Case(job: "move", before: "mkdir -m 700 d; mv a d", after: "0:0 644", from: "d/a", to: "d/b"),
        Case(job: "move", before: "mkdir -m 700 d e; mv a d", after: "0:0 644", from: "d/a", to: "e/b"),
        Case(job: "copy", before: "mkdir -m 700 d; mv a d; chgrp 8 .; chmod g+s .", after: "0:8 600", from: "d/a"),
        Case(job: "copy", before: "mkdir -m 700 d; mv a d", after: "0:0 644", mode: "0644", from: "d/a"),
        Case(job: "copy", before: "chmod 700 .", after: "0:0 640"),
    ]

    @Test("No job widens who can read a file, or changes its owner, unless it has a mode", arguments: cases)
    func jobs(_ test: Case) async throws {
        let far = "gaia-far-\(UUID().uuidString)"
        defer { unlink("/dev/shm/\(far)") }
        let fixture = try FileFixture { $0.roots.append(try FileRoot(name: "far", directory: "/dev/shm")) }
        @Sendable func shell(_ script: String) throws -> String {
            let pipe = try #require(popen("set -e; cd \(fixture.at("root")); FAR=/dev/shm/\(far); \(script)", "re"))
            var output = [UInt8](repeating: 0, count: 1_000)
            let count = fread(&output, 1, output.count, pipe)
            #expect(pclose(pipe) == 0, "\(script)")
            return String(decoding: output[..<count], as: UTF8.self).split(separator: "\n").joined(separator: " ")
        }
        _ = try shell("touch a $FAR; chmod 644 a; \(test.before)")
        let job: any FileJob =
            switch test.job {
            case "write": WriteParameters(path: "data:b", content: "new", mode: test.mode)
            case "copy": CopyParameters(from: "data:\(test.from)", to: "data:\(test.to)", mode: test.mode)
            default: MoveParameters(from: test.job == "far" ? "far:\(far)" : "data:\(test.from)", to: "data:\(test.to)")
            }
        let failure = try await fixture.failure(job) {
            guard test.after.hasSuffix("00") else { return }
            let readable = try shell("find . -type f -name '.gaia-*' -perm /077")
            #expect(readable.isEmpty, "the temporary file must be private too")
        }
        #expect(failure == test.failure)
        let after = try shell(
            "stat -c '%u:%g %a' \(test.to); getfacl -nsc \(test.to) | grep -E '^(user:[0-9]|group:)' || true")
        #expect(after == test.after)
    }

    @Test("A worker that cannot keep the owner of a file does not replace it")
    func notRoot() throws {
        let fixture = try FileFixture()
        try fixture.write("old", to: "root/b")
        try #require(chmod(fixture.at("root"), 0o777) == 0)
        let directory = try FileRoots([FileRoot(name: "data", directory: fixture.at("root"))]).directory(
            RootedPath("data:"))
        // This changes only the current thread, and takes root's rights over files from it.
        setfsuid(7)
        var refusal: FileError?
        do { _ = try AtomicFile.open("b", in: directory, writer: FileWriter(key: "job", token: 1)) } catch {
            refusal = error
        }
        setfsuid(0)
        #expect(refusal?.reason == .denied && refusal?.detail.contains("owner 0") == true)
        #expect(try fixture.names() == ["b"] && fixture.text("root/b") == "old")
    }
}

/// Swift's Glibc module lacks this function.
@discardableResult
private func setfsuid(_ user: uid_t) -> Int32 {
    unsafeBitCast(dlsym(nil, "setfsuid"), to: (@convention(c) (uid_t) -> Int32).self)(user)
}
