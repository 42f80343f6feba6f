import HTTPTypes
import Hummingbird

/// Routes with the same beginning and the same rules.
///
/// ```swift
/// RouteGroup("/v1/notes", [
///     Route(.get, "{id}", needs: .grant(.view), about: .showNote) { .json(.ok, try await note($0.parameter("id"))) }
/// ])
/// ```
package struct RouteGroup: Sendable {
    let prefix: String
    let isCrossOrigin, acceptsTokenInQuery, acceptsSession: Bool
    let notFound: @Sendable ([String]) -> String?
    package let routes: [Route]

    /// - Parameters:
    ///   - isCrossOrigin: whether web pages of other origins can use it (CORS).
    ///   - acceptsTokenInQuery: whether a JWT can be in the parameter `access_token`, for browsers that cannot set headers.
    ///   - acceptsSession: whether the cookie of the pages is enough for GET and HEAD, so that a page can link to these routes.
    ///   - notFound: what to tell a client about a path that does not exist. It gets the segments after the prefix.
    package init(
        _ prefix: String, isCrossOrigin: Bool = false, acceptsTokenInQuery: Bool = false, acceptsSession: Bool = false,
        notFound: @escaping @Sendable ([String]) -> String? = { _ in nil }, _ routes: [Route]
    ) {
        (self.prefix, self.acceptsTokenInQuery, self.routes) = (prefix, acceptsTokenInQuery, routes)
        (self.isCrossOrigin, self.acceptsSession, self.notFound) = (isCrossOrigin, acceptsSession, notFound)
    }

    /// With placeholders, such as `/v1/notes/{id}`.
    package func path(of route: Route) -> String {
        "/" + "\(prefix)/\(route.path)".split(separator: "/").joined(separator: "/")
    }
}

/// One method on one path. The body of POST, PUT and PATCH must be JSON, unless its description says ``JSONSchema/bytes(_:)``. Such a route
/// reads the body itself, with ``HTTPCall/receiveBody(atMost:timeout:_:)``.
///
/// A route must be safe to repeat: after an outage, the host tells the client to send its request again. If it changes something,
/// write it as an operation, or use ``HTTPCall/once(_:in:_:)``.
package struct Route: Sendable {
    package let methods: [HTTPRequest.Method]
    let path: String
    package let needs: Need
    let about: RouteDescription
    let bodyLimit: BodyLimit?
    let takesSlashes: Bool
    let answer: @Sendable (HTTPCall) async throws -> Response

    /// - Parameters:
    ///   - path: after the group's prefix. `{name}` matches one segment.
    ///   - needs: is checked before the query and the body.
    ///   - about: describes it in `/openapi.json`. A query parameter that it lacks is an error, so that a misspelt name is noticed.
    ///   - takesSlashes: whether the last placeholder also matches all further segments.
    ///   - answersHead: whether a route for GET also answers HEAD.
    ///   - answer: throws a ``Problem`` for the client. An outage of the database becomes 503, and any other error 500.
    package init(
        _ method: HTTPRequest.Method, _ path: String = "", needs: Need, about: RouteDescription,
        bodyLimit: BodyLimit? = nil, takesSlashes: Bool = false, answersHead: Bool = true,
        answer: @escaping @Sendable (HTTPCall) async throws -> Response
    ) {
        methods = method == .get && answersHead ? [.get, .head] : [method]
        self.takesSlashes = takesSlashes
        (self.path, self.needs, self.about, self.bodyLimit, self.answer) = (path, needs, about, bodyLimit, answer)
    }
}

/// The largest body of a request. Without one, it is `http.body_bytes` for POST, and ``small(_:)`` for other methods.
package struct BodyLimit: Sendable {
    let bytes: Int
    let advice: String

    /// - Parameter advice: the end of the message for a larger body, with its punctuation.
    package init(_ bytes: Int, _ advice: String) { (self.bytes, self.advice) = (bytes, advice) }

    var refusal: Problem { .tooLarge("a request can have at most \(bytes) bytes\(advice)") }

    package static func small(_ advice: String = "; send a shorter body") -> BodyLimit { BodyLimit(64 << 10, advice) }
}
