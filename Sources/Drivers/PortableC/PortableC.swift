@_exported import CPlatform

#if canImport(Darwin)
@_exported import Darwin
#else
@_exported import Glibc
#endif

/// # PortableC
///
/// The C library, for the code of clients and workers. That code must also build on macOS, where the library has another name.
///
/// Use only what POSIX defines. `CPlatform` has a function for each thing that Linux and macOS do in different ways, such as epoll
/// and kqueue. `LayerTests` checks this.
package enum Machine {
    /// The host name. On macOS, Foundation would ask a name server for it, which can take many seconds.
    package static var name: String {
        var bytes = [CChar](repeating: 0, count: 256)
        guard gethostname(&bytes, bytes.count - 1) == 0 else { return "localhost" }
        return String(decoding: bytes.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }
}
