/// Connects to a server, with TLS if asked, and measures how long it takes.
package struct Prober: Sendable {
    private let readiness: Readiness
    private let context: TLSContext

    package init(_ readiness: Readiness, _ context: TLSContext) {
        self.readiness = readiness
        self.context = context
    }

    /// The result of a probe.
    package struct Report: Sendable {
        package let endpoint: Endpoint
        /// The time to connect.
        package let connect: Duration
        /// Nil if no TLS handshake was asked for.
        package let tls: Result<TLSReport, NetworkError>?
    }

    /// Connects to an endpoint, and does a TLS handshake if a server name is given.
    ///
    /// - Throws: if the connection fails. A failed handshake is part of the report.
    package func probe(_ endpoint: Endpoint, serverName: String?, until deadline: ContinuousClock.Instant)
        async throws(NetworkError) -> Report
    {
        let begin = ContinuousClock.now
        let stream = SocketStream(try Socket(.stream, to: endpoint), readiness, until: deadline)
        let connect = try await stream.connected() - begin
        guard let serverName else { return Report(endpoint: endpoint, connect: connect, tls: nil) }
        do throws(NetworkError) {
            let report = try await TLSHandshake.prepared(context, serverName: serverName).run(over: stream)
            return Report(endpoint: endpoint, connect: connect, tls: .success(report))
        } catch {
            if error.kind == .cancelled || error.kind == .closed { throw error }
            return Report(endpoint: endpoint, connect: connect, tls: .failure(error))
        }
    }
}
