/// Looks for the secrets of an attempt in bytes that arrive in pieces, such as a body on its way into a file.
package struct SecretSearch: Sendable {
    /// Whether the pieces so far have a secret.
    package private(set) var hasFound = false
    private let secrets: UsedSecrets
    /// The end of the pieces so far, where a secret can have begun.
    private var tail: [UInt8] = []

    package init(for secrets: UsedSecrets) { self.secrets = secrets }

    package mutating func take(_ piece: [UInt8]) {
        if hasFound || secrets.isEmpty { return }
        tail += piece
        hasFound = secrets.occur(in: tail)
        tail = Array(tail.suffix(secrets.bytesMax))
    }
}
