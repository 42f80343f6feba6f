import CurlClient
import FleetConfiguration
import FleetModel
import FleetWeb
import Foundation
import HTTPTypes

/// A fleet that a command reaches through `gaia web`.
package struct RemoteFleet: Sendable {
    private let url, token: String

    /// How long an ordinary request can take.
    package static let timeout: Duration = .seconds(60)
    private static let answerBytesMax = 256 << 20

    /// Nil unless `GAIA_URL` and `GAIA_TOKEN` are both set.
    package static var ofEnvironment: RemoteFleet? {
        let environment = ProcessInfo.processInfo.environment
        guard let url = environment["GAIA_URL"], let token = environment["GAIA_TOKEN"], !url.isEmpty, !token.isEmpty
        else { return nil }
        return RemoteFleet(url: url.hasSuffix("/") ? String(url.dropLast()) : url, token: token)
    }

    func perform<Request: FleetOperation>(_ request: Request) async throws -> Request.Answer {
        let endpoint = Request.endpoint
        var members = RawJSON(unchecked: try PayloadCoding.encode(request)).members ?? []
        var path = endpoint.path
        for name in endpoint.placeholders {
            path.replace("{\(name)}", with: (members.first { $0.name == name }?.value.string ?? "").percentEncoded)
            members.removeAll { $0.name == name }
        }
        var body: String?
        if endpoint.hasBody {
            body = "{" + members.map { "\"\($0.name)\":\($0.value.text)" }.joined(separator: ",") + "}"
        } else if !members.isEmpty {
            let query = members.map { "\($0.name)=\(($0.value.string ?? $0.value.text).percentEncoded)" }
            path += "?" + query.joined(separator: "&")
        }
        let json = try await send(endpoint.method.rawValue, path, body: body)
        if let answer = json as? Request.Answer { return answer }
        do { return try PayloadCoding.decode(Request.Answer.self, from: Array(json.text.utf8)) } catch {
            throw ProcessFailure(
                .unavailable, "the answer of \(url) cannot be read: \(error); use the fleet's version of gaia")
        }
    }

    /// - Throws: the server's ``Problem``, with its members `job`, `jobs` and `stores`.
    package func send(_ method: String, _ path: String, body: String? = nil, within limit: Duration = timeout)
        async throws
        -> RawJSON
    {
        guard ["http://", "https://"].contains(where: { url.lowercased().hasPrefix($0) }) else {
            throw ProcessFailure(.configuration, "GAIA_URL must begin with http:// or https://")
        }
        var request = CurlRequest(method: method, url: url + path)
        request.headers = [("Authorization", "Bearer \(token)")]
        if body != nil { request.headers.append(("Content-Type", "application/json")) }
        request.body = body.map { Array($0.utf8) }
        (request.timeout, request.maxResponseBytes) = (min(limit, CurlRequest.maxTimeout), Self.answerBytesMax)
        request.followRedirects = 0
        let curl = CurlMulti()
        let response: CurlResponse
        do { response = try await curl.perform(request) } catch {
            await curl.close()
            throw ProcessFailure(.unavailable, "gaia web did not answer: \(error); check GAIA_URL")
        }
        await curl.close()
        // Not normalised, so that outputs stay as their handlers wrote them.
        let isJSON = response.header("Content-Type")?.hasSuffix("json") == true
        let json = RawJSON(unchecked: isJSON ? String(decoding: response.body, as: UTF8.self) : "null")
        if isJSON, response.status < 300 { return json }
        guard let detail = json["detail"]?.string, (400...599).contains(response.status) else {
            throw ProcessFailure(
                .unavailable, "\(url) answered \(response.status), but not as gaia web does; check GAIA_URL")
        }
        if json["code"]?.string == "no_route" {
            throw ProcessFailure(
                .configuration, "\(url) is a proxy without a route for this; set GAIA_URL to the address of gaia web")
        }
        let advice = response.status == 401 ? "; check GAIA_TOKEN" : ""
        var problem = Problem(.init(code: response.status), code: json["code"]?.string ?? "", detail + advice)
        for name: StaticString in ["job", "jobs", "stores"] {
            if let member = json["\(name)"] { problem.documents.append((name, member.text)) }
        }
        throw problem
    }
}

extension String {
    /// As a segment of a path, or a value in a query (RFC 3986).
    package var percentEncoded: String {
        let plain = Set("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~".utf8)
        let digits = Array("0123456789ABCDEF".utf8)
        // Clients remove the segments "." and "..".
        let isDots = self == "." || self == ".."
        let bytes = utf8.flatMap { byte in
            plain.contains(byte) && !isDots
                ? [byte] : [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}
