import CurlClient
import FleetConfiguration
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes

/// A fleet that a command reaches through `gaia web`.
package struct RemoteFleet: Sendable {
    private let url, token: String

    /// How long an ordinary request can take.
    package static let timeout: Duration = .seconds(60)
    /// How long it repeats a request that only a proxy has answered, or whose answer was lost.
    private static let patience: Duration = .seconds(10)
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
        let sentAt = WallClock.milliseconds
        var (response, json) = try await answer(to: request, id: ChangeID(sentAt: sentAt))
        // If our clock is wrong, the request may only seem late.
        if json["code"]?.string == RequestRefusal.late.rawValue, let now = response.fleetTime {
            (response, json) = try await answer(
                to: request, id: ChangeID(sentAt: sentAt + now - WallClock.milliseconds))
        }
        if response.status < 300 { return json }
        let detail = json["detail"]?.string ?? "\(url) answered \(response.status)"
        let advice = response.status == 401 ? "; check GAIA_TOKEN" : ""
        var problem = Problem(.init(code: response.status), code: json["code"]?.string ?? "", detail + advice)
        for name: StaticString in ["job", "jobs", "stores"] {
            if let member = json["\(name)"] { problem.documents.append((name, member.text)) }
        }
        throw problem
    }

    /// Repeats a request until the fleet itself answers.
    private func answer(to request: CurlRequest, id: ChangeID) async throws -> (CurlResponse, RawJSON) {
        var request = request
        request.headers.append((ChangeID.header, id.description))
        let curl = CurlMulti()
        do {
            let response = try await RetryLoop(limit: Self.patience)(isHopeless: Self.isHopeless) {
                let response = try await curl.perform(request)
                if response.isFromFleet { return response }
                throw ProcessFailure(
                    .unavailable, "\(url) answered \(response.status), but not as gaia web does; check GAIA_URL")
            }
            await curl.close()
            // Not normalised, so that outputs stay as their handlers wrote them.
            return (
                response,
                RawJSON(unchecked: response.body.isEmpty ? "null" : String(decoding: response.body, as: UTF8.self))
            )
        } catch {
            await curl.close()
            throw error as? ProcessFailure
                ?? ProcessFailure(.unavailable, "gaia web did not answer: \(error); check GAIA_URL")
        }
    }

    /// If nothing listens at the address, the person should know at once.
    private static func isHopeless(_ error: any Error) -> Bool {
        (error as? CurlError).map { ![.interrupted, .badAnswer].contains($0.kind) } ?? false
    }
}

extension CurlResponse {
    fileprivate var fleetTime: Int64? { header(HTTPField.Name.fleet.rawName).flatMap { Int64($0) } }

    /// False if a proxy has answered. That says nothing about the request, whatever the status is.
    package var isFromFleet: Bool { fleetTime != nil }
}
