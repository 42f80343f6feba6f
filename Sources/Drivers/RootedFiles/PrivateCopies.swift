import Glibc

// What the copies in a private directory need, so that a program of another user takes them for its own files.

package typealias FileOwner = (user: UInt32, group: UInt32)

extension Descriptor {
    fileprivate func give(to owner: FileOwner?, mode: UInt32, _ path: RootedPath) throws(FileError) {
        try checked("\(path)") { fchmod(number, mode) }
        if let owner { try checked("\(path)") { fchown(number, owner.user, owner.group) } }
    }
}

extension RootedDirectory {
    /// - Parameter owner: nil to keep the present one.
    package func give(to owner: FileOwner?, mode: UInt32) throws(FileError) {
        try descriptor.give(to: owner, mode: mode, path)
    }
}

extension RegularFile {
    /// - Parameter owner: nil to keep the present one.
    package func give(to owner: FileOwner?, mode: UInt32) throws(FileError) {
        try descriptor.give(to: owner, mode: mode, path)
    }

    /// - Parameter nanoseconds: since 1970. Earlier times become 1970.
    package func setModified(nanoseconds: Int64) throws(FileError) {
        let (seconds, rest) = Int(max(0, nanoseconds)).quotientAndRemainder(dividingBy: 1_000_000_000)
        let time = timespec(tv_sec: seconds, tv_nsec: rest)
        try checked("\(path)") { futimens(descriptor.number, [time, time]) }
    }
}
