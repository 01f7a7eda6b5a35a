"""A real embedding model, from the Hugging Face Hub or its cache, and some texts for it."""

import numpy
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Tokenizer

MODEL = "Xenova/all-MiniLM-L6-v2"
DIMENSIONS = 384

_tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
_tokenizer.padding = None
_encoder = _tokenizer.compile()
_options = onnxruntime.SessionOptions()
_options.intra_op_num_threads = 1
_session = onnxruntime.InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"), _options)

# Topics and texts.
TEXTS = [
    ("travel", "The night train to Oslo leaves from platform four."),
    ("travel", "Flights to Lisbon are cheapest in February."),
    ("food", "Knead the dough, let it rise, and bake it for an hour."),
    ("food", "A ripe tomato needs only salt and olive oil."),
    ("pets", "Puppies need a walk every few hours."),
    ("pets", "The kitten sleeps all day on the warm windowsill."),
    ("computers", "A replica takes over when the primary server fails."),
    ("computers", "After the update, the printer shows the code E4012."),
]
# Questions that share no telling word with their answers, each with the position of its answer.
QUESTIONS = {"how do I make bread": 2, "caring for a young dog": 4, "railway journey in Norway": 0, "database failover": 6}


def embed(text):
    """The mean of the vectors of the tokens, with the length 1."""
    ids = numpy.int64([_encoder.encode(text).ids])
    inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
    mean = _session.run(None, inputs)[0][0].mean(axis=0)
    return (mean / numpy.linalg.norm(mean)).tolist()
