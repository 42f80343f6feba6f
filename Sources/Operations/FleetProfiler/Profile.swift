import CProfiler

/// Stacks of this process, each with a count and an amount, such as bytes.
struct Profile {
    let counting: String
    let measuring: (name: String, unit: String)
    /// The amount between two samples.
    let period: Int
    var duration = Duration.zero
    /// A regular expression. `pprof` hides these functions and all that they call.
    var hiddenFrames = ""
    var samples: [[UInt]: (count: Int, amount: Int)] = [:]

    /// - Parameter stack: innermost first.
    mutating func add(_ stack: [UInt], count: Int, amount: Int) {
        let before = samples[stack] ?? (0, 0)
        samples[stack] = (before.count + count, before.amount + amount)
    }

    /// The amounts by place, such as `Cache.add(_:) ← Worker.run()`.
    func amountsByPlace() throws -> [String: Int] {
        let symbols = try Symbols(of: Set(samples.keys.joined())).byAddress
        var amounts: [String: Int] = [:]
        for (stack, sample) in samples {
            var names: [String] = []
            for symbol in stack.compactMap({ symbols[$0] }) where names.count < 2 && FrameName.isTelling(symbol) {
                let name = FrameName.readable(symbol)
                if names.last != name { names.append(name) }
            }
            amounts[names.isEmpty ? "unknown" : names.joined(separator: " ← "), default: 0] += sample.amount
        }
        return amounts
    }

    /// The message `Profile` of https://github.com/google/pprof/blob/main/proto/profile.proto, which explains the field numbers.
    func encoded() throws -> [UInt8] {
        var strings = [""]
        func text(_ field: Int, _ text: String) -> [UInt8] {
            strings.append(text)
            return number(field, strings.count - 1)
        }
        let measure = text(1, measuring.name) + text(2, measuring.unit)
        var output = message(1, text(1, counting), text(2, "count")) + message(1, measure)
        // The only mapping says that it has functions, so that pprof does not look for the program.
        output += message(3, number(1, 1), text(5, "gaia"), number(7, 1))

        // Each function has one location, with the same id. It has no address, so you can compare two processes.
        let symbols = try Symbols(of: Set(samples.keys.joined())).byAddress
        var identifiers: [String: Int] = [:]
        for symbol in Set(symbols.values) {
            let id = identifiers.count + 1
            identifiers[symbol] = id
            output += message(4, number(1, id), number(2, 1), message(4, number(1, id)))
            output += message(5, number(1, id), text(2, FrameName.readable(symbol)), text(3, symbol))
        }
        for (stack, sample) in samples {
            let locations = stack.compactMap { symbols[$0].flatMap { identifiers[$0] } }.flatMap { number(1, $0) }
            output += message(2, locations, number(2, sample.count), number(2, sample.amount))
        }
        if !hiddenFrames.isEmpty { output += text(7, hiddenFrames) }
        output += number(10, Int(duration / .nanoseconds(1)))
        output += message(11, measure) + number(12, period)
        return output + strings.flatMap { message(6, Array($0.utf8)) }
    }

    private func number(_ field: Int, _ value: Int) -> [UInt8] { varint(field << 3) + varint(value) }

    private func message(_ field: Int, _ parts: [UInt8]...) -> [UInt8] {
        let body = Array(parts.joined())
        return varint(field << 3 | 2) + varint(body.count) + body
    }

    private func varint(_ value: Int) -> [UInt8] {
        value < 0x80 ? [UInt8(value)] : [UInt8(value & 0x7F | 0x80)] + varint(value >> 7)
    }
}

/// The mangled names of the functions at some addresses. An address without a symbol gets its file's name, such as `[libc.so.6]`.
private struct Symbols {
    private let sorted: [UInt]
    private(set) var byAddress: [UInt: String]

    init(of addresses: Set<UInt>) throws {
        sorted = addresses.sorted()
        byAddress = Dictionary(uniqueKeysWithValues: addresses.map { ($0, "[unknown]") })
        let failure = withUnsafeMutablePointer(to: &self) {
            gaia_symbols($0) { $0.assumingMemoryBound(to: Symbols.self).pointee.assign($3, from: $1, to: $2) }
        }
        if let failure { throw ProfileError.failed("its symbols cannot be read: \(String(cString: failure))") }
    }

    private mutating func assign(_ symbol: UnsafePointer<CChar>, from start: UInt, to end: UInt) {
        var (low, high) = (0, sorted.count)
        while low < high {
            let middle = (low + high) / 2
            if sorted[middle] < start { low = middle + 1 } else { high = middle }
        }
        guard low < sorted.count, sorted[low] < end else { return }
        var name = String(cString: symbol)
        if name.hasPrefix("/"), let file = name.split(separator: "/").last { name = "[\(file)]" }
        for address in sorted[low...].prefix(while: { $0 < end }) { byAddress[address] = name }
    }
}
