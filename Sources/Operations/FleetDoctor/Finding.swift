import FleetStatus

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
