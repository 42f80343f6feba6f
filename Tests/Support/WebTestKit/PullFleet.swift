import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import SessionsFeature
import TestSupport
import Testing

/// `gaia web` processes and a dispatcher, with a token for the pull subsystems `session` and `demo`, for memories, and for
/// the lock and the limit `n`.
package struct PullFleet: Sendable {
    package let web: HTTPFleet
    package let secret: String

    package init(web: HTTPFleet, secret: String) { (self.web, self.secret) = (web, secret) }

    package var fleet: TestFleet { web.fleet }
    package var store: FleetStore { fleet.store }

    /// - Parameter settings: environment variables for `gaia web`.
    package static func use(
        servers: Int = 1, settings: [String: String] = [:], isolation: isolated (any Actor)? = #isolation,
        _ body: (PullFleet) async throws -> Void
    ) async throws {
        // Most tests send no heartbeats.
        let settings = ["GAIA_PULL_LEASE_MS": "600000"].merging(settings) { $1 }
        try await HTTPFleet.use(servers: servers, workers: 0, pulled: ["demo"], settings: settings) { web in
            let secret = try await web.addToken("workers", "work:demo", "work:session", "memory", "lock:n", "limit:n")
            try await body(PullFleet(web: web, secret: secret))
        }
    }

    /// For commands. A script that runs them passes the two added variables on to `gaia mcp`, as its URL and its token.
    package var environment: [String: String] {
        fleet.place.environment.merging(["GAIA_TEST_WEB_URL": web.url, "GAIA_TEST_WEB_TOKEN": secret]) { $1 }
    }

    /// Runs a command, and expects this exit status.
    @discardableResult
    package func gaia(_ arguments: String..., status: Int32 = 0, sourceLocation: SourceLocation = #_sourceLocation)
        async throws
        -> String
    {
        let run = try await Program.run(try Program.gaia, arguments, environment: environment)
        #expect(run.status == .exited(status), "\(run.output)", sourceLocation: sourceLocation)
        return run.output
    }

    package func enqueue(_ task: SessionTask, key: String) async throws {
        try await fleet.enqueue([Job(task, key: key, replyTo: fleet.mailbox.replyQueue)])
    }

    /// Publishes a job of the subsystem `demo`.
    package func enqueue(_ key: String, payload: String = "{}", configure: (inout Job) -> Void = { _ in }) async throws
    {
        var job = Job(type: "demo.greet.v1", key: key, payload: Array(payload.utf8), replyTo: fleet.mailbox.replyQueue)
        configure(&job)
        try await fleet.enqueue([job])
    }

    package func post(_ path: String, _ body: String, at server: Int = 0) async throws -> HTTPAnswer {
        try await web.http.send(
            "POST", web.servers[server].url + "/v1/workers" + path, body: body, authorization: "Bearer \(secret)")
    }

    /// - Parameter more: further members, each with a comma before it.
    package func register(_ name: String, _ more: String = "") async throws -> PullTestWorker {
        let answer = try await post("", #"{"name": "\#(name)", "host": "here"\#(more)}"#)
        let id = try #require(answer.json["worker"]?.int, "\(answer)")
        return PullTestWorker(fleet: self, id: id, epoch: answer.json["epoch"]?.int ?? 0)
    }
}

/// A registered pull worker that sends only what a test tells it to. It sends no heartbeats.
package struct PullTestWorker: Sendable {
    package let fleet: PullFleet
    package let id: Int
    package var epoch: Int
    /// The `gaia web` that it talks to.
    package var server = 0

    @discardableResult
    package func send(_ verb: String, _ more: String = "") async throws -> HTTPAnswer {
        try await fleet.post("/\(id)/\(verb)", #"{"epoch": \#(epoch)\#(more)}"#, at: server)
    }

    @discardableResult
    package func send(_ verb: String, job: JSONValue, _ more: String = "") async throws -> HTTPAnswer {
        try await send(
            verb, #", "jobs": [{"id": \#(job["id"]?.text() ?? ""), "token": \#(job["token"]?.int ?? 0)\#(more)}]"#)
    }

    /// Waits for one job.
    package func claim(request: String = UUID().uuidString) async throws -> JSONValue {
        let answer = try await send("claim?wait=60", #", "request": "\#(request)""#)
        return try #require(answer.json["jobs"]?[0], "\(answer)")
    }
}
