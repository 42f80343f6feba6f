/// # ProfileReports
///
/// Creates readable reports from the data of a process: a flame graph and a table for a CPU profile, and a report about memory
/// over time. The files open in any browser, without a network or other tools.
///
/// ```
///  folded stacks ──▶ FoldedStacks ──▶ FlameGraph ──▶ SVG
///                         └─────────▶ hottest functions
///  samples over time ──▶ Growth ── StraightLine, verdict ──▶ GrowthReport ──▶ HTML
/// ```

/// Stacks with their number of samples, in the text format of `stackcollapse-perf.pl`, inferno and speedscope: one line for each
/// stack, with its frames from the outermost to the innermost, separated by semicolons, then a space and the count.
package struct FoldedStacks: Sendable, Equatable {
    package struct Stack: Sendable, Equatable {
        package let frames: [String]
        package let count: Int

        package init(_ frames: [String], _ count: Int) { (self.frames, self.count) = (frames, count) }
    }

    package var stacks: [Stack]

    package init(_ stacks: [Stack]) { self.stacks = stacks }

    /// Parses the text. Empty lines are ignored.
    ///
    /// - Throws: ``FoldedError``
    package init(parsing text: String) throws(FoldedError) {
        stacks = []
        var total = 0
        for (index, line) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated() {
            if line.allSatisfy(\.isWhitespace) { continue }
            guard let blank = line.lastIndex(of: " "), let count = Int(line[line.index(after: blank)...]), count > 0
            else {
                throw FoldedError(line: index + 1, reason: "it must end in a space and a count")
            }
            let frames = line[..<blank].split(separator: ";", omittingEmptySubsequences: false).map(String.init)
            guard !frames.contains("") else { throw FoldedError(line: index + 1, reason: "a frame has no name") }
            let (sum, isOver) = total.addingReportingOverflow(count)
            guard !isOver else { throw FoldedError(line: index + 1, reason: "the sum of the counts is too large") }
            total = sum
            stacks.append(Stack(frames, count))
        }
    }

    package var samples: Int { stacks.reduce(0) { $0 + $1.count } }

    /// The samples of a function, over all call paths.
    package struct Function: Sendable, Equatable {
        package let name: String
        /// `own` counts samples in the function itself, `total` also those in functions that it called.
        package let own, total: Int
    }

    /// All functions, sorted by their own samples, the hottest first. The outermost frame is the thread and does not count.
    package var functions: [Function] {
        var own: [String: Int] = [:]
        var total: [String: Int] = [:]
        for stack in stacks {
            let frames = stack.frames.dropFirst()
            if let last = frames.last { own[last, default: 0] += stack.count }
            // Count a recursive function once.
            for frame in Set(frames) { total[frame, default: 0] += stack.count }
        }
        return total.map { Function(name: $0.key, own: own[$0.key] ?? 0, total: $0.value) }.sorted {
            ($1.own, $1.total, $0.name) < ($0.own, $0.total, $1.name)
        }
    }
}

/// An invalid line in the text.
package struct FoldedError: Error, Equatable, CustomStringConvertible {
    package let line: Int
    package let reason: String
    package var description: String { "line \(line) is not a valid stack, such as 'outer;inner 12': \(reason)" }
}
