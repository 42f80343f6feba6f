import FleetModel
import RootedFiles

/// Checks of one member of a job's parameters. `name` is its name in the payload. A member that is absent passes.
package enum ParameterCheck {
    package static func range(_ value: Int?, _ name: String, _ range: ClosedRange<Int>) throws(InvalidParameters) {
        guard let value, !range.contains(value) else { return }
        throw InvalidParameters("'\(name)' must be from \(range.lowerBound) to \(range.upperBound)")
    }

    /// - Parameter unit: what is counted, such as `bytes`.
    package static func size(_ count: Int?, _ unit: String, _ name: String, atMost limit: Int) throws(InvalidParameters)
    {
        guard let count, count > limit else { return }
        throw InvalidParameters("'\(name)' has \(count) \(unit); the limit is \(limit)")
    }

    package static func path(_ text: String?, _ name: String, mayBeDirectory: Bool = false) throws(InvalidParameters) {
        guard let text else { return }
        do throws(FileError) { _ = mayBeDirectory ? try RootedPath(text) : try RootedPath(file: text) } catch {
            throw InvalidParameters("'\(name)' is not a valid path: \(error); write it as root:directory/name")
        }
    }
}
