#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif
#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

extension Error {
    /// What went wrong, for people. Use it for each error that can come from a user's code.
    ///
    /// Interpolation is not enough for those. It prints a `LocalizedError` as `OutOfStock()`, and a `DecodingError` with all its internals.
    package var explanation: String { explanation(depth: 0) }

    private func explanation(depth: Int) -> String {
        switch self as any Error {
        case let error as DecodingError: return PayloadCoding.explain(error, of: "the value")
        case EncodingError.invalidValue(_, let context):
            let path = context.codingPath.map(\.stringValue).joined(separator: ".")
            return path.isEmpty ? context.debugDescription : "'\(path)': \(context.debugDescription)"
        case let error as any LocalizedError:
            let details = [error.failureReason, error.recoverySuggestion].compactMap { $0 }
            let sentences = ([error.errorDescription ?? "\(self)"] + details).filter { !$0.isEmpty }
            guard let first = sentences.first else { return "\(self)" }
            return sentences.dropFirst().reduce(first) { $0 + ($0.hasSuffix(".") ? " " : ". ") + $1 }
        default:
            var text = "\(self)"
            if text.hasPrefix("Error Domain="), let plain = Self.explanation(ofNSError: self) { return plain }
            // An error that wraps another, such as `failed(any Error)`, prints that one raw too.
            for inner in depth < 4 ? Self.errors(in: self) : [] {
                let (plain, printed) = (inner.explanation(depth: depth + 1), "\(inner)")
                guard plain != printed,
                    let raw = [String(reflecting: inner), printed].first(where: { !$0.isEmpty && text.contains($0) })
                else { continue }
                text = text.replacing(raw, with: plain)
            }
            return text
        }
    }

    /// The errors among the properties or the associated values.
    private static func errors(in value: Any) -> [any Error] {
        Mirror(reflecting: value).children.flatMap { child -> [any Error] in
            if let error = child.value as? any Error { return [error] }
            let holders: [Mirror.DisplayStyle?] = [.tuple, .collection, .optional, .dictionary]
            return holders.contains(Mirror(reflecting: child.value).displayStyle) ? errors(in: child.value) : []
        }
    }

    /// An `NSError` prints its message inside a dump of its `userInfo`, and so do `URLError`, `CocoaError` and `POSIXError`. We read it by
    /// reflection and from that text, because `localizedDescription` needs all of Foundation, which a worker does not link.
    private static func explanation(ofNSError error: Any) -> String? {
        #if canImport(Darwin)
        // Here it is an Objective-C class, which reflection cannot read.
        return (error as? NSError).map { "\($0.localizedDescription) (\($0.domain) \($0.code))" }
        #else
        let fields = Mirror(reflecting: error).children
        func field(_ name: String) -> Any? { fields.first { $0.label == name }?.value }
        if let wrapped = field("_nsError") { return explanation(ofNSError: wrapped) }
        guard
            let parts = "\(error)".prefixMatch(
                of: #/Error Domain=(.*?) Code=(-?\d+)(?: "(.*?)"(?:\s*UserInfo=|$))?/#.dotMatchesNewlines())
        else { return nil }
        let (domain, code) = (parts.1, parts.2)
        let info = (field("_userInfo") ?? field("userInfo")) as? [String: Any] ?? [:]
        var known = info["NSLocalizedDescription"] as? String
        if known == nil, let printed = parts.3, printed != "(null)" { known = String(printed) }
        if known == nil, domain == "NSURLErrorDomain" { known = urlErrorTexts[code] }
        if known == nil, domain == "NSPOSIXErrorDomain", let number = Int32(code) {
            known = String(cString: strerror(number))
        }
        let message = known ?? "The operation has failed"
        let path = (info["NSFilePath"] as? String).map { ", \($0)" } ?? ""
        return "\(message) (\(domain) \(code)\(path))"
        #endif
    }
}

/// On Linux, a `URLError` can have nothing but its code.
private let urlErrorTexts: [Substring: String] = [
    "-999": "The request was cancelled", "-1000": "The URL is not valid", "-1001": "The request has timed out",
    "-1002": "The URL is not supported", "-1003": "The host was not found",
    "-1004": "The host has refused the connection",
    "-1005": "The connection was lost", "-1006": "The DNS lookup has failed", "-1007": "There were too many redirects",
    "-1009": "There is no network", "-1011": "The server's response is not valid",
    "-1200": "The TLS connection has failed",
]
