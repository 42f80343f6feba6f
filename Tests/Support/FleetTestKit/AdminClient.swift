import CurlClient
import FleetModel
import FleetStack
import Foundation
import TestSupport

/// A client for a process's health and metrics endpoints.
package struct AdminClient: Sendable {
    package static let listening = ["GAIA_ADMIN_LISTEN": "0"]

    /// As in `http://127.0.0.1:34567`.
    package let address: String
    package var token: String?

    package init(address: String) { self.address = address }

    package init(of child: ChildProcess, token: String? = nil) async throws {
        let words = "administration listens on "
        guard try await child.awaitOutput(containing: words, within: testTimeout) else {
            throw WaitTimeout("the process does not listen: \(child.capturedOutput)")
        }
        let line = child.capturedOutput.split(separator: "\n").first { $0.contains(words) } ?? ""
        address = "http://\(line.split(separator: " ").last ?? "")"
        self.token = token
    }

    package func get(_ path: String, _ headers: [(String, String)] = []) async throws -> (
        status: Int, text: String, type: String
    ) {
        let curl = CurlMulti(maxConnections: 1, maxConnectionsPerHost: 1, maxInFlight: 1)
        var request = CurlRequest(url: address + path, timeout: testTimeout, connectTimeout: testTimeout)
        request.headers = headers + (token.map { [("Authorization", "Bearer \($0)")] } ?? [])
        let response: Result<CurlResponse, any Error>
        do { response = .success(try await curl.perform(request)) } catch { response = .failure(error) }
        await curl.close()
        let answer = try response.get()
        return (answer.status, String(decoding: answer.body, as: UTF8.self), answer.header("Content-Type") ?? "")
    }

    /// Asks until the status is 200, and returns the text. On a busy machine any health check can run out of time.
    @discardableResult
    package func awaitOK(_ path: String) async throws -> String {
        try await eventually("\(path) to answer with 200") { () async throws -> String? in
            let answer = try await get(path)
            return answer.status == 200 ? answer.text : nil
        }
    }

    package func health(_ part: String = "") async throws -> (status: Int, document: JSONValue) {
        let answer = try await get("/health\(part.isEmpty ? "" : "/\(part)")")
        return (answer.status, try JSONValue(Array(answer.text.utf8)))
    }
}
