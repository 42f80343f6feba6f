import CProfiler
import Glibc

/// Converts the symbols of functions to readable names.
///
/// ```
///  closure #1 @Sendable () async -> () in FleetWorker.Worker.(serve in _5F1C)(Swift.Int64) async throws -> ()
///     ▶ FleetWorker.Worker.serve(_:) {closure 1}
///  (3) suspend resume partial function for FleetWorker.Worker.claim() async -> ()
///     ▶ FleetWorker.Worker.claim() ↻3
/// ```
///
/// The name keeps the module, the enclosing types and the argument labels. It leaves out the types of arguments and results,
/// generic parameters, and the compiler's notes about specialized copies. `↻3` is the part of an async function after its third
/// suspension.
enum FrameName {
    /// Longer names are cut.
    static let charactersMax = 160

    /// - Parameter symbol: the mangled name from the file. If it is not Swift's, it stays as it is: `pprof` demangles C++.
    static func readable(_ symbol: String) -> String {
        // The name in a library can end with its version, as in `poll@@GLIBC_2.2.5`.
        guard let demangled = gaia_demangle_swift(symbol) else { return String(symbol.prefix { $0 != "@" }) }
        defer { free(demangled) }
        let name = swift(String(cString: demangled))
        return name.count > charactersMax ? name.prefix(charactersMax - 1) + "…" : name
    }

    /// Prefixes that the demangler puts before the names of compiler-generated functions, and how to mark these.
    private static let prefixes: [(words: String, mark: String)] = [
        ("merged ", ""), ("async function pointer to ", ""), ("specialized ", ""),
        ("partial apply forwarder for ", ""), ("dispatch thunk of ", " {dispatch}"),
        ("protocol witness for ", " {witness}"),
        ("method lookup function for ", " {lookup}"), ("@objc ", ""), ("@nonobjc ", ""),
    ]
    private static let specialisations = [
        "generic specialization <", "generic not re-abstracted specialization <", "generic partial specialization <",
        "function signature specialization <", "generic pre-specialization <", "inlined generic function <",
    ]

    /// - Parameter demangled: the output of Swift's demangler.
    static func swift(_ demangled: String) -> String {
        var rest = Substring(demangled)
        var marks = ""
        while true {
            if let (number, after) = resumption(rest) {
                marks = " ↻\(number)" + marks
                rest = after
            } else if let prefix = prefixes.first(where: { rest.hasPrefix($0.words) }) {
                marks = prefix.mark + marks
                rest = rest.dropFirst(prefix.words.count)
            } else if let words = specialisations.first(where: { rest.hasPrefix($0) }),
                let after = afterSpecialisation(rest.dropFirst(words.count - 1))
            {
                rest = after
            } else {
                break
            }
        }
        if rest.hasPrefix("reabstraction thunk") { return "reabstraction thunk" + marks }
        return inner(rest) + marks
    }

    /// `(3) suspend resume partial function for …`
    private static func resumption(_ text: Substring) -> (number: Substring, after: Substring)? {
        guard text.first == "(", let close = text.firstIndex(of: ")") else { return nil }
        let number = text[text.index(after: text.startIndex)..<close]
        let after = text[text.index(after: close)...]
        for words in [" suspend resume partial function for ", " await resume partial function for "]
        where after.hasPrefix(words) && !number.isEmpty && number.allSatisfy(\.isNumber) {
            return (number, after.dropFirst(words.count))
        }
        return nil
    }

    /// - Parameter text: starts with the opening bracket.
    private static func afterSpecialisation(_ text: Substring) -> Substring? {
        guard let end = outside("<", ">", in: text).first else { return nil }
        let after = text[text.index(after: end)...]
        return after.hasPrefix(" of ") ? after.dropFirst(4) : nil
    }

    /// The name of a function, which can be nested in another.
    private static func inner(_ text: Substring) -> String {
        for (words, called) in [("implicit closure #", "implicit closure "), ("closure #", "closure ")]
        where text.hasPrefix(words) {
            let after = text.dropFirst(words.count)
            let number = after.prefix(while: \.isNumber)
            guard let outer = outerFunction(after) else { break }
            return inner(outer) + " {\(called)\(number)}"
        }
        // `name #1 (…) -> … in outer` is a nested function.
        if let hash = text.firstRange(of: " #"), !text[..<hash.lowerBound].contains(where: { " (<.".contains($0) }),
            let outer = outerFunction(text[hash.upperBound...])
        {
            return inner(outer) + " {\(text[..<hash.lowerBound])}"
        }
        return signature(text)
    }

    /// The text after the first ` in ` outside brackets.
    private static func outerFunction(_ text: Substring) -> Substring? {
        outside("(<", ")>", in: text).first { text[$0...].hasPrefix(" in ") }.map { text[$0...].dropFirst(4) }
    }

    /// `Module.Type<T>.name(label: Type, Type) async -> Type` as `Module.Type.name(label:_:)`.
    private static func signature(_ text: Substring) -> String {
        var name = ""
        var rest = text.hasPrefix("static ") ? text.dropFirst("static ".count) : text
        while let character = rest.first {
            if character == "<", name.last != ".", let end = outside("<", ">", in: rest).first {
                rest = rest[rest.index(after: end)...]
                continue
            }
            if character == "(", let end = outside("(", ")", in: rest).first {
                let within = rest[rest.index(after: rest.startIndex)..<end]
                rest = rest[rest.index(after: end)...]
                if within.hasPrefix("extension in ") {
                    if rest.first == ":" { rest.removeFirst() }
                } else if let hidden = within.firstRange(of: " in _"),
                    !within[..<hidden.lowerBound].contains(where: { " (:".contains($0) })
                {
                    // A private name, followed by an id of its file.
                    name += within[..<hidden.lowerBound]
                } else {
                    return name + "(" + labels(within) + ")"
                }
                continue
            }
            // `name.getter : Type`, `operator infix(…)`
            if rest.hasPrefix(" : ") || rest.hasPrefix(" -> ") || rest.hasPrefix(" async") || rest.hasPrefix(" throws")
            {
                break
            }
            name.append(character)
            rest.removeFirst()
        }
        return name
    }

    private static func labels(_ parameters: Substring) -> String {
        if parameters.isEmpty { return "" }
        let commas = outside("(<[", ")>]", in: parameters).filter { parameters[$0] == "," }
        let starts = [parameters.startIndex] + commas.map { parameters.index(after: $0) }
        return starts.map { start -> String in
            let parameter = parameters[start...].drop { $0 == " " }
            let label = parameter.prefix { !": (<,".contains($0) }
            return parameter.dropFirst(label.count).first == ":" ? "\(label):" : "_:"
        }.joined()
    }

    /// The places that are outside these brackets, and those of the outermost closing brackets. Ignores the `>` of arrows.
    private static func outside(_ opening: String, _ closing: String, in text: Substring) -> [Substring.Index] {
        var depth = 0
        var last: Character = " "
        return text.indices.filter { index in
            let character = text[index]
            if opening.contains(character) { depth += 1 }
            if closing.contains(character), character != ">" || last != "-" { depth -= 1 }
            last = character
            return depth == 0
        }
    }
}
