import AllFeatures
import CurlClient
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWeb
import Glibc
import HTTPTypes
import PostgresClient
import PullWorkersFeature
import ServiceLifecycle
import TestSupport

/// `gaia web` processes, and a dispatcher and a worker in this process.
package struct HTTPFleet: Sendable {
    package let fleet: TestFleet
    package let programs: ProgramGroup
    package let http: HTTPClient
    /// The servers and their addresses.
    package let servers: [(process: ChildProcess, url: String)]

    /// The secret of the token `test-admin`, which has all grants.
    package static let token = "gaia_a-token-for-tests-only"
    package static let jwtSecret = "a-secret-that-signs-the-tokens-of-tests"

    package static let listening = ["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_JWT_SECRET": jwtSecret]

    /// A JWT that is valid for an hour.
    package static func jwt(_ user: String, _ grants: String...) -> String { jwt(user, grants) }

    package static func jwt(_ user: String, _ grants: [String], lifetime: Duration = noTimeLimit) -> String {
        JWT.signed(user: user, grants: grants.map { Grant($0) }, lifetime: lifetime, secret: jwtSecret)
    }

    /// - Returns: its secret.
    package func addToken(_ name: String, _ grants: String...) async throws -> String {
        try await addToken(name, grants)
    }

    package func addToken(_ name: String, _ grants: [String]) async throws -> String {
        try await fleet.store.addTestToken(name, grants)
    }

    package static func use(
        servers: Int = 1, workers: Int = 1, definitions: [JobDefinition] = [], pulled: [String] = [],
        settings: [String: String] = [:],
        isolation: isolated (any Actor)? = #isolation, _ body: (HTTPFleet) async throws -> Void
    ) async throws {
        try await TestFleet.use(workers: workers, definitions: definitions) { fleet in
            // Like 'gaia subsystem add', because their workers can start later.
            try await fleet.store.remember(subsystems: ["gaia", "test"])
            for subsystem in pulled { try await fleet.store.serveByPull(subsystem) }
            try await fleet.addDispatcher(subsystems: ["gaia"])
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                try await HTTPClient.use { http in
                    var running: [(ChildProcess, String)] = []
                    for number in 1...servers {
                        running.append(try await serve(programs, "http-\(number)", settings))
                    }
                    try await body(HTTPFleet(fleet: fleet, programs: programs, http: http, servers: running))
                }
            }
        }
    }

    /// Starts `gaia web` and waits until it listens.
    package static func serve(
        _ programs: ProgramGroup, _ name: String, _ settings: [String: String] = [:]
    ) async throws -> (process: ChildProcess, url: String) {
        let child = try programs.start("web", name, listening.merging(settings) { $1 })
        let words = "http listens on "
        guard try await child.awaitOutput(containing: words, within: testTimeout) else {
            throw WaitTimeout("\(name) did not start to listen: \(child.capturedOutput)")
        }
        let database = try PostgresConfiguration(url: programs.environment["GAIA_DATABASE_URL"] ?? "").patient
        try await withPool(database) { try await FleetStore(pool: $0).addTestToken() }
        let line = child.capturedOutput.split(separator: "\n").first { $0.contains(words) } ?? ""
        let address = line.split(separator: " ").last ?? ""
        return (child, "http://\(address)")
    }

    /// The address and the port of the first server.
    package var url: String { servers[0].url }
    package var port: UInt16 { url.split(separator: ":").last.flatMap { UInt16($0) } ?? 0 }

    package func get(_ path: String, at server: Int = 0) async throws -> HTTPAnswer {
        try await http.send("GET", servers[server].url + path)
    }

    package func post(_ body: String, _ query: String = "", at server: Int = 0) async throws -> HTTPAnswer {
        try await http.send("POST", servers[server].url + "/v1/jobs" + query, body: body)
    }

    package func delete(_ path: String) async throws -> HTTPAnswer { try await http.send("DELETE", url + path) }

    /// The number of rows in a table.
    package func count(_ table: String) async throws -> Int {
        let statement = PostgresStatement(name: "count-\(table)", sql: "select count(*) from gaia.\(table)")
        return Int(try await fleet.store.pool.execute(statement).first?.get(0, as: Int64.self) ?? 0)
    }
}

extension FleetStore {
    /// Makes ``HTTPFleet/token`` valid.
    package func addTestToken() async throws {
        try await addToken("test-admin", secret: HTTPFleet.token, grants: [.all])
    }

    /// - Returns: its secret.
    package func addTestToken(_ name: String, _ grants: [String], limits: TokenLimits = TokenLimits()) async throws
        -> String
    {
        let secret = AccessSecret.random()
        let id = try await addToken(name, secret: secret, grants: grants.map { try Grant(parsing: $0) }, limits: limits)
        guard id != nil else { throw WaitTimeout("a free name: there is already a token \(name)") }
        return secret
    }
}

/// The JSON of a ``Work`` job.
package func workJSON(_ key: String, _ text: String = "a", _ more: String = "") -> String {
    #"{"type": "test.work.v1", "key": "\#(key)", "payload": {"text": "\#(text)"}\#(more)}"#
}

/// The response of a server.
package struct HTTPAnswer: Sendable, CustomStringConvertible {
    package let response: CurlResponse
    /// The body; null if it is not JSON.
    package let json: JSONValue

    package var status: Int { response.status }
    package func header(_ name: String) -> String? { response.header(name) }
    package var text: String { String(decoding: response.body, as: UTF8.self) }
    /// Whether it is an error in the format of RFC 9457 with this status.
    package func isProblem(_ status: Int, _ words: String = "") -> Bool {
        self.status == status && header("Content-Type") == "application/problem+json"
            && json["status"] == .number(Double(status))
            && (words.isEmpty || json["detail"]?.string?.contains(words) == true)
    }
    package var description: String { "\(status) \(text)" }
}

/// A client that sends the token.
package struct HTTPClient: Sendable {
    private let curl: CurlMulti

    package static func use(
        isolation: isolated (any Actor)? = #isolation, _ body: (HTTPClient) async throws -> Void
    ) async throws {
        let curl = CurlMulti()
        let result: Result<Void, any Error>
        do { result = .success(try await body(HTTPClient(curl: curl))) } catch { result = .failure(error) }
        await curl.close()
        try result.get()
    }

    /// Like a real client, it repeats a request after a 503, but only if a time limit has caused that: `gaia web` waits 1 s for a
    /// lock, and 8 s for a server.
    ///
    /// - Parameter authorization: the value of the header; nil for no header.
    package func send(
        _ method: String, _ url: String, body: String? = nil, authorization: String? = "Bearer \(HTTPFleet.token)",
        contentType: String? = "application/json", headers: [(String, String)] = []
    ) async throws -> HTTPAnswer {
        var fields = headers.map { (name: $0.0, value: $0.1) }
        if let authorization { fields.append(("Authorization", authorization)) }
        if body != nil, let contentType { fields.append(("Content-Type", contentType)) }
        // Much longer than any request that waits, so only a request that hangs reaches it.
        let request = CurlRequest(
            method: method, url: url, headers: fields, body: body.map { Array($0.utf8) }, timeout: testTimeout,
            connectTimeout: testTimeout)
        var lateAnswers = 0
        return try await eventually("\(method) \(url) to get past a lock") { () async throws -> HTTPAnswer? in
            let backendLimit = ContinuousClock.now + .seconds(8)
            let response = try await curl.perform(request)
            let answer = HTTPAnswer(response: response, json: (try? JSONValue(response.body)) ?? .null)
            guard answer.isProblem(503) else { return answer }
            if Self.wordsOfLocks.contains(where: { answer.isProblem(503, $0) }) { return nil }
            guard ContinuousClock.now >= backendLimit else { return answer }
            lateAnswers += 1
            return lateAnswers > 2 ? answer : nil
        }
    }

    private static let wordsOfLocks = ["another transaction has locked", "an open transaction has used", "[55P03]"]
}

/// Sends bytes that no client library would send, and reads the answer.
package enum RawHTTP {
    /// - Parameter keepsOpen: whether the client's side of the connection stays open while it reads the answer.
    /// - Returns: everything that arrived until the server closed the connection.
    package static func exchange(_ bytes: [UInt8], port: UInt16, keepsOpen: Bool = true) async throws -> String {
        try await onThread {
            let connection = try LoopbackSocket.connected(to: port)
            // The server can answer and close the connection before it has read everything.
            do throws(SocketFailure) { try connection.send(bytes) } catch {
                guard [EPIPE, ECONNRESET].contains(error.code) else { throw error }
            }
            if !keepsOpen { connection.endSending() }
            var answer: [UInt8] = []
            while true {
                do throws(SocketFailure) {
                    let piece = try connection.receive()
                    if piece.isEmpty { break }
                    answer += piece
                } catch {
                    if error.code == EAGAIN {
                        let texts = [bytes, answer].map { String(decoding: $0, as: UTF8.self).debugDescription }
                        throw WaitTimeout(
                            "the connection to be closed after \(texts[0]), answered so far with \(texts[1])")
                    }
                    break
                }
            }
            return String(decoding: answer, as: UTF8.self)
        }
    }
}

/// One method on one path, and who can use it.
package struct RouteSummary: Sendable {
    package let method: String
    /// With placeholders, such as `/v1/notes/{id}`.
    package let path: String
    package let needs: Need
}

/// The HTTP API in this process, with limits for the test.
package enum HTTPInProcess {
    /// - Parameters:
    ///   - parts: nil for those of all features.
    ///   - routes: gets the routes of the parts.
    package static func use(
        _ place: Isolated, parts: [any WebPart]? = nil, routes: ObservedValue<[RouteSummary]>? = nil,
        configure: (inout HTTPConfiguration) -> Void = { _ in },
        isolation: isolated (any Actor)? = #isolation, _ body: (HTTPAddress) async throws -> Void
    ) async throws {
        var configuration = HTTPConfiguration(
            address: HTTPAddress(host: "127.0.0.1", port: 0), amqp: place.amqp,
            database: place.database, name: "in-process")
        configuration.awaitsServers = false
        configuration.backendTimeout = testTimeout
        configuration.grants = Features.standard.grants
        configuration.jwt.secret = HTTPFleet.jwtSecret
        configure(&configuration)
        try await place.withStore { try await $0.addTestToken() }
        let address = ObservedValue<HTTPAddress?>(nil)
        let service = try HTTPService(
            configuration, settings: Features.standard.load([:]), logger: testLogger,
            parts: parts?.map { part in { _ in part } } ?? Features.standard.webParts
        ) { bound in address.update { $0 = bound } }
        let summaries = service.routes.flatMap { group in
            group.routes.map { RouteSummary(method: $0.methods[0].rawValue, path: group.path(of: $0), needs: $0.needs) }
        }
        routes?.update { $0 = summaries }
        var logger = testLogger
        logger.logLevel = .critical
        let group = ServiceGroup(
            configuration: .init(services: [.init(service: service)], logger: logger))
        let running = Task { try await group.run() }
        let result: Result<Void, any Error>
        do {
            guard let bound = try await address.wait(for: "the API to listen", { $0 != nil }) else { return }
            result = .success(try await body(bound))
        } catch {
            result = .failure(error)
        }
        await group.triggerGracefulShutdown()
        try await running.value
        try result.get()
    }
}
