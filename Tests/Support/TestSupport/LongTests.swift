import Foundation
import Testing

/// Whether this is a run of `./gaia test --long`. A test can use it to try more cases than in the short run.
package let isLongRun = ProcessInfo.processInfo.environment["GAIA_TEST_LONG"] != nil

extension Trait where Self == ConditionTrait {
    /// Marks a test or a suite that only `./gaia test --long` runs.
    package static var long: Self { .enabled(if: isLongRun, "runs with --long") }
}

extension Array {
    /// All cases of a test in the long run, and only the first in the short run. For cases that each need their own fleet.
    package var firstUnlessLong: [Element] { isLongRun ? self : Array(prefix(1)) }
}
