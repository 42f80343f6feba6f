import HTTPTypes
import Hummingbird
import NIOCore

/// Finds the group and the route of a request.
///
/// Hummingbird's router matches the path. It knows neither 405 nor percent-encoding, and it skips empty segments. So it gets a
/// normalised path without the method, and only names the path that matches.
final class RouteTable: Sendable {
    struct Match: Sendable {
        let group: RouteGroup
        let route: Result<Route, Problem>
        /// Only a client with a token can learn which paths exist.
        var needs = Need.anyToken
        /// With placeholders, as text and as segments.
        var path = ""
        var pattern: [String] = []
    }

    private let router: RouterResponder<BasicRequestContext>
    /// By the path with numbered placeholders, and by method.
    private let matches: [String: [HTTPRequest.Method: Match]]
    /// The longest prefix first.
    private let groups: [(prefix: [String], group: RouteGroup)]

    /// For the paths of no group.
    private static let rest = RouteGroup("", [])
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
                // The router needs the same name for the placeholders of all routes at one place.
                let shape =
                    "/" + pattern.enumerated().map { $1.hasPrefix("{") ? "{p\($0)}" : $1 }.joined(separator: "/")
                if matches[shape] == nil { router.get(RouterPath(shape)) { _, _ in Response(status: .ok) } }
                for method in route.methods {
                    precondition(matches[shape]?[method] == nil, "there are two routes for \(method) \(path)")
                    matches[shape, default: [:]][method] = Match(
                        group: group, route: .success(route), needs: route.needs, path: path, pattern: pattern)
                }
            }
        }
        (self.router, self.matches) = (router.buildResponder(), matches)
        self.groups = groups.map { (prefix: segments($0.prefix), group: $0) }.sorted {
            $0.prefix.count > $1.prefix.count
        }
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

        let enclosing = groups.first { segments.starts(with: $0.prefix) }
        let methods = Self.methods.filter { found[$0] != nil }
        guard let other = methods.first.flatMap({ found[$0] }) else {
            let advice = enclosing.flatMap { $0.group.notFound(Array(segments.dropFirst($0.prefix.count))) }
            let problem = Problem(.notFound, advice ?? "this path does not exist; /openapi.json lists all paths")
            return Match(group: enclosing?.group ?? Self.rest, route: .failure(problem))
        }
        let allowed = methods.map(\.rawValue).joined(separator: ", ")
        var problem = Problem(.methodNotAllowed, "\(method.rawValue) is not supported here; use \(allowed)")
        problem.headers[.allow] = allowed
        return Match(group: other.group, route: .failure(problem), needs: other.needs == .anyone ? .anyone : .anyToken)
    }

    private static func isPlain(_ byte: UInt8) -> Bool { byte > 0x20 && byte < 0x7F && !"/?#".utf8.contains(byte) }
}
