import CProfiler
import Glibc

/// Converts the symbols of functions to readable names.
enum FrameName {
    /// The beginnings of the symbols of allocators, of the Swift runtime and of Foundation.
    private static let commonPrefixes = [
        "[libtcmalloc", "[libswift", "[libFoundation", "[libc.", "[libstdc++", "[unknown", "tc_", "malloc", "calloc",
        "realloc",
        "posix_memalign", "aligned_alloc", "memalign", "swift_", "_swift_", "_Z", "__", "$s10Foundation",
        "$s20Foundation",
        "$s15Synchronization",
    ]

    /// Whether a function says something about who uses memory. `Array.append` does not.
    static func isTelling(_ symbol: String) -> Bool {
        if commonPrefixes.contains(where: symbol.hasPrefix) { return false }
        // The name of a module follows its length. The standard library has abbreviations instead.
        return !symbol.hasPrefix("$s") || symbol.dropFirst(2).first?.isNumber == true
    }

    /// A Swift function gets the name that it has in the backtrace of a crash, such as `closure #1 in Worker.serve(_:)`. All
    /// parts of an async function have the same name. Other symbols stay as they are: `pprof` demangles C++.
    static func readable(_ symbol: String) -> String {
        guard symbol.hasPrefix("$s"), let demangled = gaia_demangle_swift(symbol) else {
            // The name in a library can end with its version, as in `poll@@GLIBC_2.2.5`.
            return String(symbol.prefix { $0 != "@" })
        }
        defer { free(demangled) }
        return String(cString: demangled)
    }
}
