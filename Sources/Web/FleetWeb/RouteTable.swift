import HTTPTypes
import Hummingbird
import NIOCore

/// Finds the group and the route of a request.
///
/// Hummingbird's router matches the path. It knows neither 405 nor percent-encoding, and it skips empty segments. So it gets a
/// normalised path without the method, and only names the path that matches.
final class RouteTable: Sendable {
    struct Match: Sendable {
        /// Each request has a group, so that it has a credential.
        let group: RouteGroup
        let route: Result<Route, Problem>
        /// With placeholders, as text and as segments.
        var path = ""
        var pattern: [String] = []
    }

    private let router: RouterResponder<BasicRequestContext>
    /// By path and method.
    private let matches: [String: [HTTPRequest.Method: Match]]
    /// The longest prefix first. A client without a credential must not learn which paths exist, so groups that need none are left out.
    private let guarded: [(prefix: [String], group: RouteGroup)]

    /// For the paths of no group.
    private static let rest = RouteGroup("", credential: .httpToken, [])
    /// In the order of the header `Allow`.
    private static let methods: [HTTPRequest.Method] = [.get, .head, .post, .put, .patch, .delete]

    init(_ groups: [RouteGroup]) {
        func segments(_ path: String) -> [String] { path.split(separator: "/").map { String($0) } }
        let router = Router()
        var matches: [String: [HTTPRequest.Method: Match]] = [:]
        for group in groups {
            for route in group.routes {
                let pattern = segments(group.prefix) + segments(route.path)
                let path = "/" + pattern.joined(separator: "/")
                if matches[path] == nil { router.get(RouterPath(path)) { _, _ in Response(status: .ok) } }
                for method in route.methods {
                    precondition(matches[path]?[method] == nil, "there are two routes for \(method) \(path)")
                    matches[path, default: [:]][method] = Match(
                        group: group, route: .success(route), path: path, pattern: pattern)
                }
            }
        }
        (self.router, self.matches) = (router.buildResponder(), matches)
        guarded = groups.filter { if case .anyone = $0.credential { false } else { true } }
            .map { (prefix: segments($0.prefix), group: $0) }.sorted { $0.prefix.count > $1.prefix.count }
    }

    /// - Parameter target: nil if it is invalid.
    func match(_ method: HTTPRequest.Method, _ target: RequestTarget?, _ context: BasicRequestContext) async throws
        -> Match
    {
        let segments = target?.segments ?? []
        // A segment that the router would split or skip can match only a placeholder.
        let path =
            "/" + segments.map { $0.isEmpty || !$0.utf8.allSatisfy(Self.isPlain) ? "%" : $0 }.joined(separator: "/")
        let head = HTTPRequest(method: .get, scheme: nil, authority: nil, path: path)
        _ = try await router.respond(to: Request(head: head, body: .init(buffer: ByteBuffer())), context: context)
        let found = context.endpointPath.flatMap { matches[$0] } ?? [:]
        if let match = found[method] { return match }

        let enclosing = guarded.first { segments.starts(with: $0.prefix) }
        let methods = Self.methods.filter { found[$0] != nil }
        guard let other = methods.first.flatMap({ found[$0] }) else {
            let advice = enclosing.flatMap { $0.group.notFound(Array(segments.dropFirst($0.prefix.count))) }
            let problem = Problem(.notFound, advice ?? "this path does not exist; /openapi.json lists all paths")
            return Match(group: enclosing?.group ?? Self.rest, route: .failure(problem))
        }
        let allowed = methods.map(\.rawValue).joined(separator: ", ")
        var problem = Problem(.methodNotAllowed, "\(method.rawValue) is not supported here; use \(allowed)")
        problem.headers[.allow] = allowed
        // The methods of a path can be in several groups with the same prefix. Then the first of them decides.
        let first = enclosing?.group.prefix == other.group.prefix ? enclosing?.group : nil
        return Match(group: first ?? other.group, route: .failure(problem))
    }

    private static func isPlain(_ byte: UInt8) -> Bool { byte > 0x20 && byte < 0x7F && !"/?#".utf8.contains(byte) }
}
