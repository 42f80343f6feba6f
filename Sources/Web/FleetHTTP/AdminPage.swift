/// An extra page of ``AdminService``, for one kind of process. It needs the token.
package struct AdminPage: Sendable {
    package struct Answer: Sendable {
        package var status: Int
        package var contentType: String
        package var headers: [(name: String, value: String)]
        package var text: String

        package init(
            status: Int = 200, contentType: String = "text/plain; charset=utf-8",
            headers: [(name: String, value: String)] = [], text: String
        ) {
            self.status = status
            self.contentType = contentType
            self.headers = headers
            self.text = text
        }
    }

    /// Without the first slash, such as `profile/cpu`.
    let path: String
    let answer: @Sendable ([String: String]) async throws -> Answer

    /// - Parameter answer: gets the query parameters by name. It can run for a long time. Its task is cancelled if the client
    ///   disconnects or the process shuts down.
    package init(_ path: String, answer: @escaping @Sendable ([String: String]) async throws -> Answer) {
        self.path = path
        self.answer = answer
    }
}
