/// An extra page of ``AdminService``, for one kind of process. It needs the token.
package struct AdminPage: Sendable {
    package struct Answer: Sendable {
        package var status: Int
        package var contentType: String
        package var headers: [(name: String, value: String)]
        package var body: [UInt8]

        package init(
            status: Int = 200, contentType: String = "application/octet-stream",
            headers: [(name: String, value: String)] = [], body: some Sequence<UInt8>
        ) {
            self.status = status
            self.contentType = contentType
            self.headers = headers
            self.body = Array(body)
        }
    }

    /// Without the first slash, such as `profile/tasks`.
    let path: String
    let answer: @Sendable ([String: String]) async throws -> Answer

    /// - Parameter answer: gets the query parameters by name. It can run for a long time. Its task is cancelled if the client
    ///   disconnects or the process shuts down.
    package init(_ path: String, answer: @escaping @Sendable ([String: String]) async throws -> Answer) {
        self.path = path
        self.answer = answer
    }
}
