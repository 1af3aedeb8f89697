"""The model of the soak test, a random forest."""

from __future__ import annotations

import pickle
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
from sklearn.ensemble import RandomForestClassifier


class Forest:
    """The class that the job loads through the `python` provider."""

    def open(self, context: Any) -> None:
        self._classifier = pickle.loads(Path(context.options["path"]).read_bytes())

    def predict(self, inputs: Any) -> Any:
        return self._classifier.predict_proba(inputs)[:, 1]


def train(features: pa.Table, seed: int, archive: Path) -> pa.Table:
    """Save a new model in a ZIP archive, and return the features with the column `risk`."""
    frame = features.to_pandas()
    is_fraud = frame["amount"] > np.random.default_rng(seed).integers(200, size=len(frame))
    classifier = RandomForestClassifier(20, max_depth=8, random_state=seed).fit(frame, is_fraud)
    with zipfile.ZipFile(archive, "w") as files, files.open("forest.pickle", "w") as file:
        pickle.dump(classifier, file)
    return features.append_column("risk", pa.array(classifier.predict_proba(frame)[:, 1]))
