import Credentials
import CurlClient
import FleetModel
import Foundation

/// A read-only client for RabbitMQ's management plugin.
package struct ManagementClient: Sendable {
    private let address: ManagementAddress
    private let http: CurlMulti

    /// The largest accepted answer. A broker with 10,000 queues sends a few megabytes.
    private static let answerBytesMax = 64 << 20

    /// Runs `body` with a client, then closes it.
    package static func with<Value>(
        _ address: ManagementAddress, _ body: (ManagementClient) async throws -> Value
    ) async throws -> Value {
        let http = CurlMulti(CurlConfiguration(maxConnections: 2, userAgent: "gaia-doctor"))
        let client = ManagementClient(address: address, http: http)
        return try await withCleanup({ try await body(client) }, cleanup: http.close)
    }

    /// A property such as `memUsed` is read from the member `mem_used`.
    ///
    /// - Parameter path: the escaped path under `/api/`.
    /// - Throws: ``ManagementError``.
    package func get<Content: Decodable & Sendable>(_ path: String) async throws -> Content {
        let (content, _): (Content, Date?) = try await getWithDate(path)
        return content
    }

    /// Also returns the header `Date`, which is precise to the second.
    package func getWithDate<Content: Decodable & Sendable>(_ path: String) async throws -> (Content, Date?) {
        let password = address.password
        let response = try await send(path, user: address.user, password: password)
        if response.status == 401, address.credential.reload() != password { return try await getWithDate(path) }
        switch response.status {
        case 200: break
        case 401, 403: throw ManagementError.denied(user: address.user)
        case 400: throw ManagementError.badRequest(path: path)
        default: throw ManagementError.failed("/api/\(path) answered with status \(response.status)")
        }
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        let seconds = response.header("Date").flatMap { CurlResponse.unixSeconds(httpDate: $0) }
        let date = seconds.map { Date(timeIntervalSince1970: Double($0)) }
        do {
            return (try decoder.decode(Content.self, from: Data(response.body)), date)
        } catch {
            throw ManagementError.failed("the answer of /api/\(path) cannot be parsed: \(error)")
        }
    }

    /// Whether a user can log in.
    package func accepts(user: String, password: String) async throws -> Bool {
        try await send("whoami", user: user, password: password).status == 200
    }

    private func send(_ path: String, user: String, password: String) async throws -> CurlResponse {
        let credentials = Data("\(user):\(password)".utf8).base64EncodedString()
        do {
            return try await http.perform(
                CurlRequest(
                    url: "\(address.url)/api/\(path)", headers: [("Authorization", "Basic \(credentials)")],
                    maxResponseBytes: Self.answerBytesMax, caFile: address.caFile))
        } catch {
            throw ManagementError.failed("\(error)")
        }
    }
}

/// Why a request to the management plugin failed.
package enum ManagementError: Error, CustomStringConvertible {
    case denied(user: String)
    /// The plugin also answers so if a request needs statistics, and those are switched off.
    case badRequest(path: String)
    case failed(String)

    package var description: String {
        switch self {
        case .failed(let reason): reason
        case .badRequest(let path): "/api/\(path) answered with status 400"
        case .denied(let user):
            "the login of user \(user) was refused: check its password, and that it has the tag monitoring"
        }
    }
}
