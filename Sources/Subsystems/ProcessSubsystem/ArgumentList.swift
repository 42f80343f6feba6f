import FleetModel
import ProcessRunner

/// The arguments of one run: a command's template, with the values of a job.
struct ArgumentList {
    private let templates: [ArgumentTemplate]
    private var values: [String: String] = [:]

    /// - Throws: `process.value` if the job does not fit the command.
    init(_ command: CommandDefinition, _ job: RunParameters) throws(JobFailure) {
        func refusal(_ problem: String) -> JobFailure {
            JobFailure(.permanent, code: "process.value", message: "the command '\(command.name)' \(problem)")
        }
        let free = job.arguments ?? []
        if !free.isEmpty, !command.hasFreeArguments {
            throw refusal("takes no 'arguments'; give 'values', or set 'free_arguments' in its entry")
        }
        if job.directory != nil, !command.takesDirectory {
            throw refusal("takes no 'directory'; give 'inputs', or set 'free_directory' in its entry")
        }
        let (inputs, outputs) = (Array((job.inputs ?? [:]).keys), Array((job.outputs ?? [:]).keys))
        let given = ["values": Array((job.values ?? [:]).keys), "inputs": inputs, "outputs": outputs]
        let freeTemplates = free.map { ArgumentTemplate($0, names: inputs + outputs) }
        templates = command.template + freeTemplates
        for (name, placeholder) in command.placeholders.sorted(by: { $0.key < $1.key })
        where given[placeholder.member]?.contains(name) != true {
            throw refusal("needs '\(placeholder.member).\(name)'")
        }
        for (name, path) in job.outputs ?? [:]
        where path.utf8.last == UInt8(ascii: "/") && !command.isDirectory(output: name, at: path) {
            throw refusal("writes one file for 'outputs.\(name)', so its path must not end with a slash")
        }
        let used = Set(templates.flatMap(\.names))
        for (member, names) in given.sorted(by: { $0.key < $1.key }) {
            guard let unused = names.filter({ !used.contains($0) }).min() else { continue }
            throw refusal("has no {\(unused)} in its arguments, so '\(member).\(unused)' would have no effect")
        }
        for (before, name) in command.template.flatMap(\.places) {
            guard let value = job.values?[name]?.text, let placeholder = command.placeholders[name] else { continue }
            if job.values?[name]?.isRounded == true, placeholder == .text {
                throw refusal("needs a string for 'values.\(name)'; put the number in quotes")
            }
            if let flaw = Self.flaw(in: value, as: placeholder, after: before) {
                throw refusal("refuses 'values.\(name)': it \(flaw)")
            }
            values[name] = value
        }
    }

    /// - Parameter paths: the absolute path of each input and output.
    func arguments(with paths: [String: String]) throws(JobFailure) -> [String] {
        let all = values.merging(paths) { $1 }
        let arguments = templates.map { $0.filled(with: all) }
        guard arguments.allSatisfy({ $0.utf8.count <= ProcessCommand.textBytesMax }) else {
            throw JobFailure(
                .permanent, code: "process.value",
                message: "an argument has more than \(ProcessCommand.textBytesMax) bytes; pass large data in 'stdin'")
        }
        return arguments
    }

    /// Why a program could take a value for something other than a value; nil if it cannot. `--` does not protect every program.
    ///
    /// It compares bytes. As characters, a dash with an accent after it would not be a dash.
    private static func flaw(in value: String, as placeholder: CommandDefinition.Placeholder, after before: String)
        -> String?
    {
        if case .choice(let choices) = placeholder {
            return choices.contains { $0.utf8.elementsEqual(value.utf8) }
                ? nil : "must be one of \(choices.joined(separator: ", "))"
        }
        let bytes = value.utf8.drop { $0 <= 0x20 }
        guard let first = bytes.first else { return "must not be empty" }
        // Some programs split an argument at spaces or commas.
        let isAfterSign = before.last { "=, ".contains($0) } == "="
        if "-+".utf8.contains(first), !isAfterSign {
            return "must not begin with '-' or '+', as an option does; the command can allow that with --option={NAME}"
        }
        switch placeholder {
        case .integer: return Int(value) == nil ? "must be a whole number" : nil
        case .number:
            let isDecimal = value.utf8.allSatisfy("0123456789.eE+-".utf8.contains)
            return isDecimal && Double(value)?.isFinite == true ? nil : "must be a number"
        default: break
        }
        if value.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) {
            return "must not contain a line break or another control character; pass such text in 'stdin'"
        }
        // Many programs read a file for `@FILE`. Some do that for `<FILE` and `NAME=@FILE`, or run a program for `|PROGRAM`.
        if "@<>|!".utf8.contains(first) || ["=@", "=<"].contains(where: { bytes.firstRange(of: $0.utf8) != nil }) {
            return
                "must not begin with one of @<>|! or contain '=@' or '=<', which make programs read a file or run code"
        }
        let isPath =
            "/~".utf8.contains(first) || String(decoding: bytes.prefix(5), as: UTF8.self).lowercased() == "file:"
            || bytes.split(separator: UInt8(ascii: "/")).contains { $0.elementsEqual("..".utf8) }
        if isPath { return "must not be a path; a job names files in 'inputs' and 'outputs'" }
        // `dd`, `make`, `awk` and `env` take their options in this form.
        let name = bytes.prefix { $0 != UInt8(ascii: "=") }
        if before.isEmpty, name.count < bytes.count, ArgumentTemplate.isName(String(decoding: name, as: UTF8.self)) {
            return "must not begin with NAME=, as the options of some programs do"
        }
        return nil
    }
}
