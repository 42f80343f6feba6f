import HTTPTypes

/// Finds the group and the route of a request.
///
/// Hummingbird's router does not fit: it knows neither 405 nor percent-encoding, and it skips empty segments.
final class RouteTable: Sendable {
    struct Match: Sendable {
        let group: RouteGroup
        let route: Result<Route, Problem>
        /// Only a client with a token can learn which paths exist.
        var needs = Need.anyToken
        /// With placeholders, as text and as segments.
        var path = ""
        var pattern: [String] = []

        var takesSlashes: Bool { (try? route.get())?.takesSlashes == true }
    }

    /// Each path has its segments, with nil for a placeholder. If several match, the first counts.
    private let paths: [(shape: [String?], matches: [HTTPRequest.Method: Match])]
    /// The longest prefix first.
    private let groups: [(prefix: [String], group: RouteGroup)]

    /// For the paths of no group.
    private static let rest = RouteGroup("", [])
    /// In the order of the header `Allow`.
    private static let methods: [HTTPRequest.Method] = [.get, .head, .post, .put, .patch, .delete]

    init(_ groups: [RouteGroup]) {
        func segments(_ path: String) -> [String] { path.split(separator: "/").map { String($0) } }
        var paths: [(shape: [String?], matches: [HTTPRequest.Method: Match])] = []
        for group in groups {
            for route in group.routes {
                let path = group.path(of: route)
                let shape: [String?] = segments(path).map { $0.hasPrefix("{") ? nil : $0 }
                let index = paths.firstIndex { $0.shape == shape } ?? paths.count
                if index == paths.count { paths.append((shape: shape, matches: [:])) }
                for method in route.methods {
                    precondition(paths[index].matches[method] == nil, "there are two routes for \(method) \(path)")
                    paths[index].matches[method] = Match(
                        group: group, route: .success(route), needs: route.needs, path: path, pattern: segments(path))
                }
            }
        }
        // A fixed segment goes before a placeholder, so that /things/search is not taken for /things/{id}.
        func ranks(_ shape: [String?]) -> [Int] { shape.map { $0 == nil ? 1 : 0 } }
        self.paths = paths.sorted { ranks($0.shape).lexicographicallyPrecedes(ranks($1.shape)) }
        self.groups = groups.map { (prefix: segments($0.prefix), group: $0) }.sorted {
            $0.prefix.count > $1.prefix.count
        }
    }

    /// - Parameter target: nil if it is invalid.
    func match(_ method: HTTPRequest.Method, _ target: RequestTarget?) -> Match {
        let segments = target?.segments ?? []
        let path = paths.first { path in
            path.shape.count <= segments.count && zip(path.shape, segments).allSatisfy { $0 == nil || $0 == $1 }
                && (path.shape.count == segments.count || path.matches.values.contains(where: \.takesSlashes))
        }
        let found = path?.matches ?? [:]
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
}
