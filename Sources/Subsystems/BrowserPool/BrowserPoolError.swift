/// Why the pool could not provide a tab.
package struct BrowserPoolError: Error, Sendable, Hashable, CustomStringConvertible {
    package enum Reason: Sendable, Hashable {
        /// No tab became free in time, or too many jobs are waiting.
        case exhausted
        /// No browser could be started.
        case launchFailed
        /// The settings require a sandbox, but this machine does not support it.
        case notSandboxed
        /// A setting is invalid.
        case badSetting
        /// Jobs cannot open URLs with this scheme.
        case schemeRefused
        /// The pool was closed.
        case closed
        case cancelled
    }

    package var reason: Reason
    /// For people; says what to do.
    package var message: String

    package init(_ reason: Reason, _ message: String) {
        self.reason = reason
        self.message = message
    }

    package var description: String { message }
}
