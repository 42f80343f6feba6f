import CurlClient
import FleetConfiguration
import FleetHTTP
import FleetHost
import Foundation

/// A client for the admin listener of a process.
struct ProfileClient: Sendable {
    /// The address from the command line, with `http://` if it had no scheme.
    let url: String
    private let token: String?
    private let curl: CurlMulti

    /// The timeout of a request, in addition to the duration of a profile.
    private static let timeout: Duration = .seconds(30)
    private static let answerBytesMax = 256 << 20

    /// - Throws: ``ProcessFailure`` if the token cannot be read.
    init(_ address: String, tokenFile: String?, _ curl: CurlMulti) throws {
        let whole = address.contains("://") ? address : "http://\(address)"
        url = String(whole.reversed().drop { $0 == "/" }.reversed())
        self.curl = curl
        token = try tokenFile.map { path in
            do {
                let text = try String(contentsOfFile: path, encoding: .utf8)
                return text.trimmingCharacters(in: .whitespacesAndNewlines)
            } catch {
                throw ProcessFailure(.usage, "--token-file: cannot read \(path)")
            }
        }
    }

    /// Runs `body` with a client for each address, then closes their connections.
    static func use<Value: Sendable>(
        _ addresses: [String], tokenFile: String?, _ body: ([ProfileClient]) async throws -> Value
    ) async throws -> Value {
        let curl = CurlMulti(maxConnections: 64, maxConnectionsPerHost: 64, maxInFlight: 64)
        let result: Result<Value, any Error>
        do {
            result = .success(try await body(try addresses.map { try ProfileClient($0, tokenFile: tokenFile, curl) }))
        } catch { result = .failure(error) }
        await curl.close()
        return try result.get()
    }

    /// - Parameters:
    ///   - path: the path without its leading slash, and the query.
    ///   - duration: how long the process needs to answer.
    ///   - statuses: the HTTP statuses that count as success.
    /// - Throws: ``ProcessFailure``, which says what to do.
    func get(_ path: String, taking duration: Duration = .zero, statuses: Set<Int> = [200]) async throws -> CurlResponse
    {
        var request = CurlRequest(url: "\(url)/\(path)")
        request.timeout = duration + Self.timeout
        request.maxResponseBytes = Self.answerBytesMax
        if let token { request.headers = [("Authorization", "Bearer \(token)")] }
        let response: CurlResponse
        do { response = try await curl.perform(request) } catch {
            throw ProcessFailure(
                .unavailable,
                "cannot connect to \(url): \(error); is the process running, with admin.listen (GAIA_ADMIN_LISTEN) set?"
            )
        }
        if statuses.contains(response.status) { return response }
        let words = String(decoding: response.body.prefix(300), as: UTF8.self)
            .trimmingCharacters(in: .whitespacesAndNewlines)
        let page = path.prefix { $0 != "?" }
        throw switch response.status {
        case 400: ProcessFailure(.usage, "\(url): \(words)")
        case 401 where token == nil:
            ProcessFailure(.refused, "\(url) needs a token; pass a file with the process's admin.token in --token-file")
        case 401:
            ProcessFailure(.refused, "\(url) rejected the token in --token-file; it must be the process's admin.token")
        case 404:
            ProcessFailure(.refused, "\(url) has no page /\(page); check the address and the version of the process")
        case 409: ProcessFailure(.refused, "\(url): \(words)")
        case 503: ProcessFailure(.unavailable, "\(url): \(words)")
        default: ProcessFailure(.refused, "\(url)/\(page) answered \(response.status): \(words)")
        }
    }

    func document<Document: Decodable>(_ path: String, _: Document.Type) async throws -> (Document, text: String) {
        let body = Data(try await get(path).body)
        do {
            return (try JSONDecoder().decode(Document.self, from: body), String(decoding: body, as: UTF8.self))
        } catch {
            throw ProcessFailure(
                .internalError,
                "\(url)/\(path) has an unknown format; do the process and this program have the same version?")
        }
    }

    private struct Health: Decodable { let process, name, version: String }

    /// The kind and name of the process, as in `worker alpha`.
    func name() async throws -> String {
        let body = Data(try await get("health", statuses: [200, 503]).body)
        guard let health = try? JSONDecoder().decode(Health.self, from: body) else {
            throw ProcessFailure(.refused, "\(url) is not the admin listener of a GAIA Fleet process")
        }
        return "\(health.process) \(health.name)"
    }
}
