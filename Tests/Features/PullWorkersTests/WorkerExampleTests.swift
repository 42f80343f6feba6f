import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("The examples of pull workers", .wholeProduct, .long, .timeLimit(.minutes(30)))
struct WorkerExampleTests {
    private let folder = "\(Program.root)/docs/examples"

    @Test(
        "A worker of at most 40 lines completes a job, fails a bad one, and leaves when it is drained",
        arguments: ["pull_worker.py", "pull-worker.sh"])
    func worker(file: String) async throws {
        #expect(try String(contentsOfFile: "\(folder)/\(file)", encoding: .utf8).count { $0 == "\n" } <= 40)
        try await PullFleet.use { pull in
            let environment = ["GAIA_URL": pull.web.url, "GAIA_TOKEN": pull.secret]
            async let run = Program.run("\(folder)/\(file)", [], environment: environment, within: testTimeout)
            try await pull.enqueue("bad", payload: "[]")
            #expect(try await pull.fleet.mailbox.result(of: "bad").outcome == "discarded")
            if file.hasSuffix(".py") {
                #expect(try await pull.gaia("job", "logs", "bad").contains("greeting in attempt 1"))
            }
            let output = try await pull.gaia(
                "enqueue", "--type", "demo.greet.v1", "--payload", #"{"name": "Ada"}"#, "--wait")
            #expect(output.contains("Hello, Ada!"))
            for session in try await pull.store.sessions() { try await pull.gaia("session", "drain", session.name) }
            let ended = try await run
            #expect(ended.status.isSuccess, "\(ended.output)")
            #expect(try await pull.store.sessions().isEmpty)
        }
    }

    @Test("The Python worker survives a log that is larger than a request, and values that are not texts")
    func flood() async throws {
        let script = """
            import sys
            line = '    return {"greeting"'
            exec(open(sys.argv[1]).read().replace(line, '    for n in range(3000): log([n, "x" * 3000])\\n' + line))
            """
        try await PullFleet.use { pull in
            async let run = Program.run(
                "/usr/bin/env", ["python3", "-c", script, "\(folder)/pull_worker.py"],
                environment: ["GAIA_URL": pull.web.url, "GAIA_TOKEN": pull.secret], within: testTimeout)
            try await pull.enqueue("k", payload: #"{"name": "Ada"}"#)
            #expect(try await pull.fleet.mailbox.result(of: "k").outcome == "succeeded")
            let lines = try await pull.store.log(of: JobIdentity(subsystem: "demo", key: "k"))
            #expect(lines.map(\.number) == Array(1...200) + Array(2_702...3_001))
            for session in try await pull.store.sessions() { try await pull.gaia("session", "drain", session.name) }
            #expect(try await run.status.isSuccess)
        }
    }

    @Test("Three sessions do a lesson of ten tasks, and the example can run again")
    func lesson() async throws {
        try await PullFleet.use { pull in
            let token = try await pull.web.addToken("lesson", "work:session", "enqueue:session")
            for _ in 1...2 {
                let run = try await Program.run(
                    "\(folder)/lesson.py", [],
                    environment: ["GAIA_URL": pull.web.url, "GAIA_TOKEN": token])
                #expect(run.status.isSuccess && run.output.ranges(of: " finishes ").count == 10, "\(run.output)")
            }
            #expect(try await pull.store.lessons().map(\.done) == [10, 10])
            #expect(try await pull.store.sessions().isEmpty)
        }
    }
}
