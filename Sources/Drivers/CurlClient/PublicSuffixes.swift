internal import PortableC

/// The domains under which anybody can register a name, such as `co.uk` and `github.io`, as libpsl knows them.
///
/// Distributions install libpsl with libcurl, so we load it at run time, and a build needs no further package.
enum PublicSuffixes {
    private typealias Latest = @convention(c) (UnsafePointer<CChar>?) -> OpaquePointer?
    private typealias IsSuffix = @convention(c) (OpaquePointer, UnsafePointer<CChar>) -> Int32
    private typealias IsAcceptable = @convention(c) (OpaquePointer, UnsafePointer<CChar>, UnsafePointer<CChar>) -> Int32

    // Unchecked, because libpsl never changes a list that it has loaded.
    private struct Library: @unchecked Sendable {
        let list: OpaquePointer
        let isSuffix: IsSuffix
        let isAcceptable: IsAcceptable
    }

    private static let library: Library? = {
        guard let handle = dlopen("libpsl.so.5", RTLD_NOW) ?? dlopen("libpsl.5.dylib", RTLD_NOW),
            let latest = dlsym(handle, "psl_latest"), let isSuffix = dlsym(handle, "psl_is_public_suffix"),
            let isAcceptable = dlsym(handle, "psl_is_cookie_domain_acceptable"),
            let list = unsafeBitCast(latest, to: Latest.self)(nil)
        else { return nil }
        return Library(
            list: list, isSuffix: unsafeBitCast(isSuffix, to: IsSuffix.self),
            isAcceptable: unsafeBitCast(isAcceptable, to: IsAcceptable.self))
    }()

    /// Whether a host can set a cookie for all hosts under a domain, which is the host or a parent of it. Without libpsl it cannot.
    static func allowsCookie(from host: String, for domain: String) -> Bool {
        guard let library else { return false }
        // The list has no names that end with a dot.
        func plain(_ name: String) -> String { name.split(separator: ".").joined(separator: ".") }
        return library.isSuffix(library.list, plain(domain)) == 0
            && library.isAcceptable(library.list, plain(host), plain(domain)) != 0
    }
}
