export CONDA_ENVS_PATH=$PWD/envs CONDA_OFFLINE=true CONDA_NUMBER_CHANNEL_NOTICES=0
"$CONDA/bin/python" -m venv --without-pip envs/vision
mkdir -p envs/vision/conda-meta envs/vision/etc/conda/activate.d
touch envs/vision/conda-meta/history
echo 'export ACTIVATED=yes' >envs/vision/etc/conda/activate.d/mark.sh
cat >train.py <<'END'
import os, sys
print(os.path.basename(sys.prefix), os.environ["ACTIVATED"], os.environ["RANK"], file=open("results", "a"))
END
set +u # conda's functions read variables that are unset
eval "$(conda shell.bash hook)"
. ./recipe.sh
results 'vision yes '{0,1,2,3,0}

echo '== The last line also works where no environment is active.'
: >results
conda deactivate
unset ACTIVATED
eval "$(tail -n 1 recipe.sh)"
results 'vision yes 0'
