import FleetModel
import HTTPTypes
import Hummingbird

/// Answers the requests to `/memories`. The server has checked the token, the method and the names of the query parameters.
package protocol MemoryService: Sendable {
    /// - Returns: the status, and the body as JSON. With 400, 404, 409, 422 and 503, the body is a sentence that says what to do.
    func answer(_ request: MemoryRequest) async throws -> (status: Int, body: String)
}

package struct MemoryRequest: Sendable {
    package enum Resource: Sendable, Equatable {
        case all, search, context
        case one(Int64)
    }

    package let resource: Resource
    /// HEAD arrives as GET.
    package let method: String
    /// Whose users it can see.
    package let principal: String
    package let query: [String: String]
    package let body: [UInt8]

    /// Enough for the longest text with all characters escaped, and for the longest vector.
    static let bodyBytesMax = 256 << 10
}

extension MemoryRequest.Resource {
    /// - Parameter segments: of the path after `/memories`.
    init(_ segments: ArraySlice<String>) throws(Problem) {
        switch (segments.first, segments.count) {
        case (nil, _): self = .all
        case ("search", 1): self = .search
        case ("context", 1): self = .context
        default:
            guard segments.count == 1, let id = segments.first.flatMap({ Int64($0) }), (1...1 << 53).contains(id) else {
                throw Problem(.notFound, "this path does not exist; end it with search, context or the id of a memory")
            }
            self = .one(id)
        }
    }

    var methods: [HTTPRequest.Method] {
        switch self {
        case .all: [.get, .head, .post, .delete]
        case .search: [.post]
        case .context: [.get, .head]
        case .one: [.get, .head, .patch, .delete]
        }
    }

    var route: String {
        switch self {
        case .all: "/memories"
        case .search: "/memories/search"
        case .context: "/memories/context"
        case .one: "/memories/{id}"
        }
    }

    func parameters(_ method: HTTPRequest.Method) -> [String] {
        let filters = ["user", "type", "tags", "session", "since", "until"]
        return switch (self, method) {
        case (.all, .get), (.all, .head): filters + ["replaced", "after", "limit"]
        case (.all, .delete): ["user"]
        case (.context, _): filters + ["about", "budget"]
        default: []
        }
    }
}

extension MemoryService {
    func respond(to resource: MemoryRequest.Resource, _ call: Call, _ body: [UInt8]) async throws -> Response {
        let request = MemoryRequest(
            resource: resource, method: call.method == .head ? "GET" : call.method.rawValue,
            principal: try call.memoryPrincipal(), query: call.target.query, body: body)
        let (status, text) = try await retryingOnce { try await answer(request) }
        if status == 503 { throw Problem.unavailable(text) }
        // Only these constants have a reason phrase, which is the problem's title.
        let errors: [HTTPResponse.Status] = [.badRequest, .notFound, .conflict, .unprocessableContent]
        if let error = errors.first(where: { $0.code == status }) { throw Problem(error, text) }
        return .json(.init(code: status), Array(text.utf8))
    }
}

extension Call {
    /// An access token is its own principal. A gateway names that of its client, and with `http.token` you can name any.
    fileprivate func memoryPrincipal() throws -> String {
        guard let accessToken else {
            return target.isGateway || headers.contains(.principal) ? try principal() : "fleet"
        }
        guard accessToken.subsystems.contains(SessionTask.type.subsystem) else {
            throw Problem(
                .forbidden, "this token is not for sessions; use one from: gaia token add NAME --subsystem session")
        }
        return "token:\(accessToken.name)"
    }
}
