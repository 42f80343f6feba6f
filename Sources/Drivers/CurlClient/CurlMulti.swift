/// An HTTP client with a connection pool and one thread. A process needs one, or one per set of rules.
///
/// You must call ``close()`` in the end.
package final class CurlMulti: Sendable {
    private let shared: Shared
    private let onMisuse: @Sendable (String) -> Void

    package convenience init(maxConnections: Int, maxConnectionsPerHost: Int, maxInFlight: Int) {
        self.init(
            CurlConfiguration(
                maxConnections: maxConnections, maxConnectionsPerHost: maxConnectionsPerHost, maxInFlight: maxInFlight))
    }

    /// Starts the thread. If that fails, every `perform` throws the reason.
    ///
    /// - Precondition: every limit is above zero, and the user agent is a valid header value.
    package init(_ configuration: CurlConfiguration = CurlConfiguration()) {
        precondition(
            min(
                configuration.maxConnections, configuration.maxConnectionsPerHost, configuration.maxInFlight,
                configuration.maxWaiting) > 0
                && configuration.maxResponseHeaderBytes > 0 && configuration.idleConnectionTimeout > .zero,
            "all limits must be above zero")
        precondition(
            configuration.userAgent.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f },
            "the user agent must not contain control characters")
        onMisuse = configuration.onMisuse
        let (maxOutstanding, isTooMany) = min(configuration.maxInFlight, configuration.maxConnections)
            .addingReportingOverflow(configuration.maxWaiting)
        precondition(!isTooMany, "the limits are too large")
        shared = Shared(configuration, maxOutstanding: maxOutstanding)
    }

    deinit {
        guard shared.abandon() else { return }
        onMisuse("a CurlMulti was deallocated without close(); its thread and its connections end on their own")
    }

    /// Sends a request and returns the response, whatever its status.
    ///
    /// If the maximum number of transfers is running, the request waits. It takes at most `request.timeout`. If the task is
    /// cancelled, the request ends at once and its connection is closed, so the server notices it too.
    package func perform(_ request: CurlRequest) async throws(CurlError) -> CurlResponse {
        let submission = try shared.submit(request, isStreamed: false)
        let result = await withTaskCancellationHandler {
            await submission.stream.result()
        } onCancel: {
            shared.cancel(submission)
        }
        return try result.get()
    }

    /// Sends a request and passes the response to `receiving` as it arrives: first the head, then the body in pieces, one call
    /// after the other. Redirects are followed first, so you get only the final response.
    ///
    /// While `receiving` works on a piece, more data is buffered, up to ``CurlRequest/receiveWindow``. After that the client
    /// stops reading from the connection. So a slow receiver slows down the sender, and memory stays bounded. The receiver's time
    /// counts for ``CurlRequest/timeout``, but not for ``CurlRequest/idleTimeout``.
    ///
    /// If the transfer breaks, the data received so far is delivered before the error is thrown, so a download can be resumed.
    ///
    /// - Returns: the response with an empty body.
    /// - Throws: ``CurlError``, or the error of `receiving` or of ``CurlRequest/upload``, which ends the transfer. The transfer has
    ///   ended when this method throws.
    package func perform(
        _ request: CurlRequest, receiving: @Sendable (CurlPiece) async throws -> Void
    ) async throws -> CurlResponse {
        var request = request
        if let upload = request.upload, upload.length <= CurlUpload.bufferedBytesMax, request.body == nil {
            request.body = try await upload.buffered()
            request.upload = nil
        }
        let submission = try shared.submit(request, isStreamed: true)
        guard let upload = submission.upload else { return try await receive(submission, receiving) }
        return try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { [shared] in if await !upload.feed() { shared.cancel(submission) } }
            // A server can answer before it has read the whole body.
            defer { group.cancelAll() }
            do { return try await receive(submission, receiving) } catch { throw upload.failure ?? error }
        }
    }

    private func receive(
        _ submission: Shared.Submission, _ receiving: @Sendable (CurlPiece) async throws -> Void
    ) async throws -> CurlResponse {
        try await withTaskCancellationHandler {
            while true {
                switch await submission.stream.next() {
                case .end(let result): return try result.get()
                case .piece(let piece):
                    do { try await receiving(piece) } catch {
                        shared.cancel(submission)
                        _ = await submission.stream.result()
                        throw error
                    }
                }
            }
        } onCancel: {
            shared.cancel(submission)
        }
    }

    /// Ends all requests with ``CurlError/Kind/closed``, closes all connections and waits for the thread to end. Later requests
    /// fail with the same error. Closing twice is harmless.
    package func close() async {
        await shared.close()
    }

    /// Number of requests without an answer, including waiting ones.
    package var outstanding: Int { statistics.outstanding }

    /// The totals of this client, as of its last answer.
    package var statistics: CurlStatistics { shared.statistics }
}
