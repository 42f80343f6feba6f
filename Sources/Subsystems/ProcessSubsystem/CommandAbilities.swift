import FleetModel

// While workers restart with a changed command, only some of them take a new value or root. The entry and the job describe these
// abilities in the same words, so that the job waits for such a worker.

extension CommandDefinition {
    /// What a job can use, as phrases that follow the command's name.
    package var abilities: [String] {
        var members = placeholders.map { "\($0.value.member).\($0.key)" } + variables.map { "environment.\($0)" }
        if hasFreeArguments { members.append("arguments") }
        if takesDirectory { members.append("directory") }
        return phrases(members: members, read: readRoots + writeRoots, written: writeRoots)
    }
}

extension RunParameters {
    /// Those of ``CommandDefinition/abilities`` that the job uses.
    package var neededAbilities: [String] {
        var members =
            (values ?? [:]).keys.map { "values.\($0)" } + (environment ?? [:]).keys.map { "environment.\($0)" }
        if arguments?.isEmpty == false {
            // Free arguments can name any input or output.
            members.append("arguments")
        } else {
            members += (inputs ?? [:]).keys.map { "inputs.\($0)" } + (outputs ?? [:]).keys.map { "outputs.\($0)" }
        }
        if directory != nil { members.append("directory") }
        let read = Array((inputs ?? [:]).values) + [directory].compactMap(\.self)
        return phrases(members: members, read: read.map(\.rootOfPath), written: writtenFiles.map(\.rootOfPath))
    }
}

private func phrases(members: [String], read: [String], written: [String]) -> [String] {
    members.map { "with '\($0)'" } + read.map { "that reads the root \($0)" }
        + written.map { "that writes the root \($0)" }
}
