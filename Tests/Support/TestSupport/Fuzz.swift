import FleetModel
import Glibc

/// Checks generated cases: a fixed number in a normal test run, or as many as possible in a given time.
///
///     GAIA_FUZZ_SECONDS=600 ./gaia test fuzzing
///
/// The same number always generates the same case. A failure names the number, and `GAIA_FUZZ_CASE=4711` starts with it.
package enum Fuzz {
    /// A case that failed.
    package struct Fault: Error, CustomStringConvertible {
        package let description: String
    }

    /// - Parameters:
    ///   - what: the name of the test, printed when a case fails, and every ten seconds in a long run.
    ///   - count: the number of cases in a normal test run.
    ///   - check: generates a case and checks it. Throws if it fails.
    package static func check(
        _ what: String, _ count: Int, isolation: isolated (any Actor)? = #isolation,
        _ check: (inout SplitMix64) async throws -> Void
    ) async throws {
        let first = number("GAIA_FUZZ_CASE") ?? 1
        let start = ContinuousClock.now
        let end = number("GAIA_FUZZ_SECONDS").map { start + .seconds($0) }
        var shown = start
        var number = first
        while end.map({ ContinuousClock.now < $0 }) ?? (number < first + count) {
            var random = SplitMix64(seed: UInt64(number))
            do { try await check(&random) } catch {
                throw Fault(description: "\(what), GAIA_FUZZ_CASE=\(number): \(error)")
            }
            number += 1
            // Without this pause, cases that never suspend would block the few threads of Swift's pool.
            await Task.yield()
            if end != nil, ContinuousClock.now - shown > .seconds(10) {
                shown = .now
                print("\(what): \(number - first) cases, the last is \(number - 1)")
            }
        }
    }

    private static func number(_ variable: String) -> Int? { getenv(variable).flatMap { Int(String(cString: $0)) } }

    /// Throws unless the condition holds.
    package static func demand(_ condition: Bool, _ what: @autoclosure () -> String) throws(Fault) {
        if !condition { throw Fault(description: what()) }
    }
}

extension SplitMix64 {
    /// Returns true once in `count` calls on average.
    package mutating func chance(oneIn count: Int) -> Bool { Int.random(in: 0..<count, using: &self) == 0 }

    package mutating func bytes(_ counts: ClosedRange<Int>) -> [UInt8] {
        (0..<Int.random(in: counts, using: &self)).map { _ in UInt8.random(in: 0...255, using: &self) }
    }

    /// Changes a few of the bytes, to simulate transmission errors, bugs and attacks.
    ///
    /// - Parameter words: strings that are meaningful to the parser. Some are inserted.
    package mutating func mutated(_ bytes: [UInt8], words: [[UInt8]] = []) -> [UInt8] {
        var bytes = bytes
        // Mostly one change. With many changes, the first check would reject almost every case.
        let changes = pick([1, 1, 1, 2, 2, 4, 16])
        for _ in 0..<changes {
            let place = Int.random(in: 0...bytes.count, using: &self)
            let end = min(bytes.count, place + Int.random(in: 0...pick([1, 4, 64]), using: &self))
            switch Int.random(in: 0..<8, using: &self) {
            case 0 where place < bytes.count: bytes[place] ^= 1 << UInt8.random(in: 0..<8, using: &self)
            case 1 where place < bytes.count: bytes[place] = pick([0, 1, 0x0A, 0x20, 0x22, 0x30, 0x7F, 0x80, 0xFF])
            case 2: bytes.removeSubrange(place..<end)
            case 3: bytes.insert(contentsOf: bytes[place..<end], at: place)
            case 4 where chance(oneIn: 4): bytes.removeSubrange(place...)
            case 5: bytes.insert(contentsOf: self.bytes(1...4), at: place)
            default:
                if !words.isEmpty { bytes.replaceSubrange(place..<(chance(oneIn: 2) ? end : place), with: pick(words)) }
            }
        }
        return bytes
    }

    package mutating func mutated(_ text: String, words: [String] = []) -> [UInt8] {
        mutated(Array(text.utf8), words: words.map { Array($0.utf8) })
    }
}
