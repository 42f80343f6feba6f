import AddressPolicy
import BrowserPool
import DevTools
import EgressProxy
import FleetModel
import Outbound
import RootedFiles
import SubsystemKit

/// Failures of browser jobs that are caused by the browser or the page.
enum BrowserFailure {
    static let noFileRoot = JobFailure(
        .permanent, code: "browser.no-file-root",
        message: "this worker cannot write files; add a writable directory to file.roots")

    static let trafficLimit = JobFailure(
        .permanent, code: "browser.egress-limit",
        message: "the page exceeded the limit on connections, or browser.traffic_bytes")

    static let frameGone = JobFailure(
        .transient, code: "browser.not-ready", message: "the page has removed or replaced the iframe")

    static func emptied(_ field: String) -> JobFailure {
        JobFailure(
            .permanent, code: "browser.not-typed",
            message: "\(field) has dropped the typed text when it lost the focus; if it offers suggestions, click one. "
                + "If it should drop the text, set 'verify' to false")
    }

    static func tooLarge(_ what: String, _ bytesMax: Int) -> JobFailure {
        JobFailure(
            .permanent, code: "browser.too-large",
            message: "\(what) is larger than \(bytesMax) bytes; return less")
    }

    /// - Parameter retried: the job's `retry_status`.
    static func status(_ status: Int, of page: OpenPage, retried: [Int]?) -> JobFailure {
        if status == 401, retried?.contains(status) != true, let ended = page.endedSignIn { return ended }
        return JobFailure(
            StatusRules.kind(of: status, retryAfter: page.watch.page.retryAfter, retried: retried),
            code: "browser.status-\(status)", message: "the server answered \(status)")
    }

    /// Whether a document with this status is not the page that the job wants. With 304 the browser shows its cached copy, and a
    /// document that no server has sent has 0.
    static func isError(_ status: Int) -> Bool {
        !StatusRules.isSuccess(status, retried: nil) && status != 304 && status != 0
    }

    /// The failure of a script or expression that threw an exception.
    ///
    /// - Parameter words: the exception's message and stack trace. Only the first line is used.
    static func exception(_ words: String, _ secrets: UsedSecrets) -> JobFailure {
        let first = secrets.prefix(PageReport.textCharactersMax, of: words).prefix { !$0.isNewline }
        return JobFailure(.permanent, code: "browser.exception", message: "the JavaScript threw an exception: \(first)")
    }

    /// The failure of a navigation, from Chromium's error name and the proxy's failed connections. Chromium gives only that text.
    ///
    /// - Parameter failures: the failed connections since the navigation started. The browser does not know why they failed, the
    ///   proxy does.
    static func navigation(_ error: String, to url: String, _ failures: [EgressFailure]) -> JobFailure {
        // If a redirect led to another host, its failure is the last one.
        if !error.hasPrefix("net::") || error.contains("SOCKS") || error.contains("PROXY"),
            let failure = failures.last(where: { $0.host == PageURL.host(url) }) ?? failures.last
        {
            return connection(failure)
        }
        // The browser sees an error of the outbound proxy as a connection that was closed without a response.
        if error.contains("ERR_CONNECTION_") || error.contains("ERR_EMPTY_RESPONSE"),
            let failure = failures.last(where: { if case .proxy = $0.reason { true } else { false } })
        {
            return connection(failure)
        }
        let name = error.hasPrefix("net::") ? String(error.dropFirst(5)) : error
        let host = PageURL.host(url) ?? url
        func failure(_ kind: JobFailure.Kind, _ code: String, _ words: String) -> JobFailure {
            JobFailure(kind, code: "browser.\(code)", message: "\(host): \(words) (\(name))")
        }
        switch name {
        case "ERR_NAME_NOT_RESOLVED", "ERR_NAME_RESOLUTION_FAILED", "ERR_DNS_TIMED_OUT", "ERR_DNS_SERVER_FAILED":
            return failure(.transient, "dns", "the name cannot be resolved")
        case "ERR_CERT_AUTHORITY_INVALID":
            return failure(
                .permanent, "tls", "the server's certificate is not trusted; if its CA is yours, set browser.ca_file")
        case "ERR_CERT_COMMON_NAME_INVALID", "ERR_CERT_DATE_INVALID",
            "ERR_CERT_REVOKED", "ERR_CERT_INVALID", "ERR_CERT_WEAK_SIGNATURE_ALGORITHM", "ERR_CERT_WEAK_KEY":
            return failure(.permanent, "tls", "the server's certificate is not valid")
        case let name where name.hasPrefix("ERR_SSL_"):
            return failure(.transient, "tls", "the TLS handshake failed")
        case "ERR_ABORTED":
            return failure(.permanent, "no-page", "the URL is not a page, but a download or an empty response")
        case "ERR_TOO_MANY_REDIRECTS": return failure(.permanent, "redirects", "too many redirects")
        case "ERR_INVALID_RESPONSE", "ERR_INVALID_HTTP_RESPONSE", "ERR_UNSAFE_REDIRECT", "ERR_UNSAFE_PORT",
            "ERR_UNKNOWN_URL_SCHEME", "ERR_DISALLOWED_URL_SCHEME", "ERR_INVALID_URL":
            return failure(.permanent, "no-page", "the URL or the response is not valid")
        case "ERR_BLOCKED_BY_ADMINISTRATOR", "ERR_BLOCKED_BY_CLIENT", "ERR_BLOCKED_BY_PRIVATE_NETWORK_ACCESS_CHECKS":
            return failure(.permanent, "refused-address", "the browser does not allow this URL")
        case "ERR_CONNECTION_TIMED_OUT", "ERR_TIMED_OUT":
            return failure(.transient, "timeout", "the server took too long")
        default: return failure(.transient, "connection", "the connection failed or was interrupted")
        }
    }

    private static func connection(_ failed: EgressFailure) -> JobFailure {
        let host = failed.host.prefix(253)
        func failure(_ kind: JobFailure.Kind, _ code: String, _ message: String) -> JobFailure {
            JobFailure(kind, code: "browser.\(code)", message: message)
        }
        return switch failed.reason {
        case .refused(.proxy): failure(.permanent, "refused-address", "\(host): \(OutboundProxy.adviceForItself)")
        case .refused(let kind):
            failure(
                .permanent, "refused-address",
                "connections to \(host) are not allowed (\(kind) address); if pages should reach it, add it to browser.allow"
            )
        case .noName: failure(.transient, "dns", "\(host): the name cannot be resolved")
        case .notReachable(let words): failure(.transient, "connection", "\(host): \(words)")
        case .timeout: failure(.transient, "connection", "connecting to \(host) timed out")
        case .proxy(let proxy):
            switch proxy.kind {
            case .unusable: failure(.transient, "proxy", "\(host): \(proxy.message)")
            case .refused: failure(.permanent, "proxy-refused", "\(host): \(proxy.message)")
            case .unreachable: failure(.transient, "connection", "\(host): \(proxy.message)")
            }
        case .limit: trafficLimit
        case .blocked: SavedSignIn.notBound(to: "\(host):\(failed.port)")
        }
    }
}

extension JobFailure {
    /// Converts any error during the use of a tab to a ``JobFailure`` of this subsystem.
    static func explaining(_ error: any Error) -> any Error {
        switch error {
        case let error as DevToolsError: error.reason == .cancelled ? CancellationError() : JobFailure(error)
        case let error as BrowserPoolError: error.reason == .cancelled ? CancellationError() : JobFailure(error)
        case let error as FileError: JobFailure(error)
        default: error
        }
    }

    init(browser error: any Error) { self.init(Self.explaining(error)) }

    init(_ error: BrowserPoolError) {
        switch error.reason {
        // The job is not at fault. It is retried later, when a tab may be free.
        case .exhausted:
            self.init(.throttled(retryAfter: .seconds(1)), code: "browser.exhausted", message: error.message)
        case .launchFailed: self.init(.transient, code: "browser.launch", message: error.message)
        case .notSandboxed: self.init(.permanent, code: "browser.not-sandboxed", message: error.message)
        case .badSetting: self.init(.permanent, code: "browser.setting", message: error.message)
        case .schemeRefused: self.init(.permanent, code: "browser.refused-scheme", message: error.message)
        case .closed: self.init(.transient, code: "browser.closed", message: error.message)
        case .cancelled: self.init(CancellationError())
        }
    }

    init(_ error: DevToolsError) {
        switch error.isPageClosed ? .detached : error.reason {
        case .cancelled: self.init(CancellationError())
        case .timeout: self.init(.transient, code: "browser.timeout", message: error.message)
        case .crashed, .closed:
            self.init(.transient, code: "browser.crashed", message: "the page or its browser crashed: \(error.message)")
        case .detached:
            self.init(.transient, code: "browser.closed", message: "the page was closed, by itself or by the browser")
        case .tooLarge: self.init(.permanent, code: "browser.too-large", message: error.message)
        case .refused(_, let message):
            self.init(.transient, code: "browser.protocol", message: "\(error.message): \(message)")
        case .malformed, .overloaded:
            self.init(.transient, code: "browser.protocol", message: error.message)
        }
    }
}
