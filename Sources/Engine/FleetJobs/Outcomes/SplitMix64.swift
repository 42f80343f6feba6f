/// A random number generator that gives the same numbers for the same seed, on every machine and in every version. Use it for
/// test cases and injected faults that must be reproducible. Do not use it for secrets.
///
/// The algorithm is SplitMix64 by Steele, Lea and Flood, "Fast splittable pseudorandom number generators" (2014), with the
/// constants of Stafford's thirteenth mixer.
package struct SplitMix64: RandomNumberGenerator, Sendable {
    private var state: UInt64

    package init(seed: UInt64) { state = seed }

    package mutating func next() -> UInt64 {
        state &+= 0x9E37_79B9_7F4A_7C15
        var mixed = state
        mixed = (mixed ^ (mixed >> 30)) &* 0xBF58_476D_1CE4_E5B9
        mixed = (mixed ^ (mixed >> 27)) &* 0x94D0_49BB_1331_11EB
        return mixed ^ (mixed >> 31)
    }

    /// A random element. The list must not be empty.
    package mutating func pick<Element>(_ list: [Element]) -> Element {
        list[Int.random(in: list.indices, using: &self)]
    }

    /// A separate generator for a name, such as a job's key. Its numbers do not depend on the order in which names are used.
    package func split(_ name: some StringProtocol) -> SplitMix64 {
        // FNV-1a, because Swift's own hashes differ between processes.
        var hash: UInt64 = 0xCBF2_9CE4_8422_2325
        for byte in name.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01B3 }
        var own = self
        return SplitMix64(seed: own.next() ^ hash)
    }
}
