import Credentials
import CurlClient
import FleetModel
import GAIAFleetJobs
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The address of `gaia web`, and a token. A client needs them for all that reads or changes the ledger, such as a cancellation.
public struct WebAccess: Sendable, CustomReflectable {
    private let url, token: String

    /// - Parameters:
    ///   - url: such as `https://gaia.example.org`.
    ///   - token: from `gaia token add`. Each method of a handle names the grant that it needs.
    public init(url: String, token: String) { (self.url, self.token) = (url, token) }

    /// The values of `GAIA_URL` and `GAIA_TOKEN`. Nil unless both are set.
    public static var environment: WebAccess? {
        let environment = ProcessInfo.processInfo.environment
        guard let url = environment["GAIA_URL"], let token = environment["GAIA_TOKEN"], !url.isEmpty, !token.isEmpty
        else { return nil }
        return WebAccess(url: url, token: token)
    }

    /// Keeps the token out of `dump` and string interpolation.
    public var customMirror: Mirror { Mirror(self, children: ["url": url]) }

    /// Nil if the URL is not one of HTTP.
    package func connect(patience: Duration, timeout: Duration, isHopeless: @escaping @Sendable (any Error) -> Bool)
        -> WebConnection?
    {
        guard WebConnection.isHTTP(url) else { return nil }
        // Each wait for a result holds a connection, and must not hold up other requests.
        var configuration = CurlConfiguration(maxConnectionsPerHost: 1_024)
        // Nobody closes the pool. It ends when its last user has gone.
        configuration.onMisuse = { _ in }
        return WebConnection(
            urls: [url], token: Credential(token), curl: CurlMulti(configuration), patience: patience, timeout: timeout,
            isHopeless: isHopeless)
    }
}

/// A client's requests to `gaia web`. It connects at the first one, because most clients never send any.
final class WebTransport: Sendable {
    private let access: WebAccess?
    private let timeout: Duration
    private let connection = Mutex<WebConnection?>(nil)

    init(_ access: WebAccess?, timeout: Duration) { (self.access, self.timeout) = (access, timeout) }

    /// - Throws: ``FleetClientError`` or `CancellationError`.
    func use<Value>(_ body: (WebConnection) async throws -> Value) async throws -> Value {
        let web = connection.withLock { connection in
            connection = connection ?? access?.connect(patience: timeout, timeout: timeout) { !Self.isTemporary($0) }
            return connection
        }
        guard let web else {
            throw FleetClientError.invalid(
                "this needs gaia web: set GAIA_URL, which must begin with http:// or https://, and GAIA_TOKEN, "
                    + "or pass 'web' to FleetClient")
        }
        do { return try await body(web) } catch {
            try Task.checkCancellation()
            guard let failure = error as? WebConnection.Failure, !failure.isTemporary else {
                throw FleetClientError.unavailable("the request to gaia web has failed: \(error)")
            }
            throw FleetClientError.refused(code: failure.problem?["code"]?.string ?? "", message: failure.description)
        }
    }

    private static func isTemporary(_ error: any Error) -> Bool {
        if let error = error as? CurlError { return error.isTransient || error.kind == .badAnswer }
        return (error as? WebConnection.Failure)?.isTemporary == true
    }
}
