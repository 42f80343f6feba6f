/// One line of the answer of `gaia forget`: what has become of a person's data in one store.
package struct Erasure: Codable, Sendable, Equatable {
    package enum Status: String, Codable, Sendable, CaseIterable {
        case removed
        /// It cannot be edited, but goes away by itself.
        case expires
        /// The fleet can never erase it.
        case unreachable
        /// It should have been removed, and was not. The erasure is incomplete.
        case stays
    }

    package let store: String
    package let status: Status
    /// What it is. For data that is left, also when it goes away or what to do. It never has the person's id.
    package let detail: String
    /// How many were removed.
    package let count: Int?

    package init(_ store: String, _ status: Status, _ detail: String, count: Int? = nil) {
        (self.store, self.status, self.detail, self.count) = (store, status, detail, count)
    }
}
