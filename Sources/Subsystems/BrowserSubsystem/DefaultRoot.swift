// Which browser jobs write a file without naming its path. A worker that lacks the default root leaves them to the others.

import FleetModel

extension VisitParameters: RootParameters {
    package var writesToDefaultRoot: Bool {
        let files: [String??] = [screenshot.map(\.file), pdf.map(\.file), download.map(\.file)]
        return files.contains(.some(nil))
    }
}

extension ScriptParameters: RootParameters {
    package var writesToDefaultRoot: Bool {
        steps.contains { step in
            (step.action.kind == .screenshot || step.action.kind == .pdf) && step.action.file == nil
                || step.download.map { $0.file == nil } == true
        }
    }
}
