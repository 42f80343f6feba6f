import HTTPTypes
import Hummingbird
import NIOCore

/// An extra page of ``AdminService``, for one kind of process. It needs the token.
package struct AdminPage: Sendable {
    /// Without the first slash, such as `profile/tasks`.
    let path: String
    let answer: @Sendable ([String: String]) async throws -> Response

    /// - Parameter answer: gets the query parameters by name. It can run for a long time. Its task is cancelled if the client
    ///   disconnects or the process shuts down.
    package init(_ path: String, answer: @escaping @Sendable ([String: String]) async throws -> Response) {
        self.path = path
        self.answer = answer
    }
}

extension Response {
    /// A response that caches must not keep.
    package static func uncached(_ status: HTTPResponse.Status, type: String, _ body: some Sequence<UInt8>) -> Response
    {
        Response(
            status: status, headers: [.contentType: type, .cacheControl: "no-store"],
            body: ResponseBody(byteBuffer: ByteBuffer(bytes: body)))
    }

    package static func text(_ status: HTTPResponse.Status, _ text: String) -> Response {
        uncached(status, type: "text/plain; charset=utf-8", text.utf8)
    }
}
