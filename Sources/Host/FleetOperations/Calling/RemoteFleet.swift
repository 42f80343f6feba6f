import CurlClient
import FleetConfiguration
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import GAIAFleetClient
import HTTPTypes

/// A fleet that a command reaches through `gaia web`.
package struct RemoteFleet: Sendable {
    private let access: WebAccess

    /// How long an ordinary request can take.
    package static let timeout: Duration = .seconds(60)
    /// How long it repeats a request that only a proxy has answered, or whose answer was lost.
    private static let patience: Duration = .seconds(10)

    /// Nil unless `GAIA_URL` and `GAIA_TOKEN` are both set.
    package static var ofEnvironment: RemoteFleet? { WebAccess.environment.map(RemoteFleet.init) }

    func perform<Request: FleetOperation>(_ request: Request) async throws -> Request.Answer {
        let endpoint = Request.endpoint
        var members = RawJSON(unchecked: try PayloadCoding.encode(request, snakeCase: true)).members ?? []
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
        let json = try await use(within: endpoint.timeout) {
            try await $0.send(endpoint.method.rawValue, path, body: body.map { Array($0.utf8) })
        }
        if let answer = json as? Request.Answer { return answer }
        do {
            return try PayloadCoding.decode(Request.Answer.self, from: Array(json.text.utf8), snakeCase: true)
        } catch {
            throw ProcessFailure(
                .unavailable, "the answer of gaia web cannot be read: \(error); use the fleet's version of gaia")
        }
    }

    /// - Throws: the server's ``Problem``, with its members `job`, `jobs` and `stores`.
    package func use<Value>(within limit: Duration = timeout, _ body: (WebConnection) async throws -> Value)
        async throws -> Value
    {
        guard let web = access.connect(patience: Self.patience, timeout: limit, isHopeless: { Self.isHopeless($0) })
        else {
            throw ProcessFailure(.configuration, "GAIA_URL must begin with http:// or https://")
        }
        do { return try await body(web) } catch {
            if error is ProcessFailure { throw error }
            guard let failure = error as? WebConnection.Failure, let json = failure.problem else {
                throw ProcessFailure(.unavailable, "gaia web did not answer: \(error); check GAIA_URL")
            }
            let advice = failure.status == 401 ? "; check GAIA_TOKEN" : ""
            var problem = Problem(
                .init(code: failure.status), code: json["code"]?.string ?? "", failure.description + advice)
            for name: StaticString in ["job", "jobs", "stores"] {
                if let member = json["\(name)"] { problem.documents.append((name, member.text)) }
            }
            throw problem
        }
    }

    /// If the fleet refuses, or nothing listens at the address, the person should know at once.
    private static func isHopeless(_ error: any Error) -> Bool {
        if let error = error as? CurlError { return ![.interrupted, .badAnswer].contains(error.kind) }
        return (error as? WebConnection.Failure)?.problem != nil
    }
}
