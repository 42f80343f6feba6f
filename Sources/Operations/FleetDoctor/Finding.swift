/// A fault in one place.
package struct Finding: Sendable, Hashable {
    package let fault: Fault
    /// Where it is, such as `queue gaia.jobs.api`.
    package let place: String
    /// What is wrong, in one sentence.
    package let message: String
    /// How to fix it.
    package let remedy: String

    init(_ fault: Fault, _ place: String, _ message: String, remedy: String) {
        self.fault = fault
        self.place = place
        self.message = message
        self.remedy = remedy
    }
}

/// The severity of a fault.
package enum Level: String, Sendable, CaseIterable {
    /// Jobs are lost or stuck, or will be soon.
    case error
    /// The fleet works, but is less safe than it could be, or will soon run into a limit.
    case warning
}
