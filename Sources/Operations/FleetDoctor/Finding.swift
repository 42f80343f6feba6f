import FleetStatus

/// A fault in one place.
package struct Finding: Sendable, Hashable {
    package let fault: Fault
    /// Where it is, such as `queue gaia.jobs.api`.
    package let place: String
    /// What is wrong, in one sentence.
    package let message: String
    /// How to fix it, in words. Pages show only this.
    package let advice: String
    /// The same for a terminal, with commands.
    package let remedy: String
}
