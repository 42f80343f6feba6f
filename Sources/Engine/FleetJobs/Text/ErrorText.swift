#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension Error {
    /// What went wrong, for people. Use it for each error that can come from a user's code.
    ///
    /// Interpolation is not enough for those. It prints a `LocalizedError` as `OutOfStock()`, and a `DecodingError` with all its internals.
    package var explanation: String {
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
            let text = "\(self)"
            return text.hasPrefix("Error Domain=") ? Self.explanation(ofNSError: self) ?? text : text
        }
    }

    /// An `NSError` prints its message inside a dump of its `userInfo`, and so does a `URLError`, which wraps one. We read it by
    /// reflection, because `localizedDescription` needs all of Foundation, which a worker does not link.
    private static func explanation(ofNSError error: Any) -> String? {
        #if canImport(Darwin)
        // Here it is an Objective-C class, which reflection cannot read.
        return (error as? NSError).map { "\($0.localizedDescription) (\($0.domain) \($0.code))" }
        #else
        let fields = Mirror(reflecting: error).children
        func field(_ name: String) -> Any? { fields.first { $0.label == name }?.value }
        if let wrapped = field("_nsError") { return explanation(ofNSError: wrapped) }
        guard let message = (field("_userInfo") as? [String: Any])?["NSLocalizedDescription"] as? String,
            let domain = field("_domain"), let code = field("_code")
        else { return nil }
        return "\(message) (\(domain) \(code))"
        #endif
    }
}
